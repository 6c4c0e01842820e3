package standard

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// number formats a figure with about three significant digits. Zero means that the figure was not measured.
func number(x float64) string {
	switch {
	case x == 0:
		return "–"
	case x >= 99.95:
		return thousands(int(x + 0.5))
	case x >= 9.995:
		return fmt.Sprintf("%.1f", x)
	}
	return fmt.Sprintf("%.2f", x)
}

func thousands(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", thousands(n/1000), n%1000)
}

// A figure selects one of a system's figures.
type figure func(*Figures) float64

func cpu(f *Figures) float64      { return f.CPU }
func switches(f *Figures) float64 { return f.Switches }
func rate(f *Figures) float64     { return f.Rate }
func p50(f *Figures) float64      { return f.P50 }
func p99(f *Figures) float64      { return f.P99 }
func memory(f *Figures) float64   { return f.Memory }

// value returns a figure of a system, or 0 if the system did not take part in the row.
func (r Row) value(of figure, system string) float64 {
	if r.Systems[system] == nil {
		return 0
	}
	return of(r.Systems[system])
}

// ratio returns a system's figure divided by etcd's, or 0 if the row does not measure it.
func (r Row) ratio(of figure, system string) float64 {
	if r.value(of, etcd) == 0 {
		return 0
	}
	return r.value(of, system) / r.value(of, etcd)
}

// values formats a figure of several systems.
func (r Row) values(of figure, systems ...string) string {
	var texts []string
	for _, system := range systems {
		texts = append(texts, number(r.value(of, system)))
	}
	if !slices.ContainsFunc(texts, func(s string) bool { return s != number(0) }) {
		return number(0)
	}
	return strings.Join(texts, " / ")
}

func (r Row) shareText(system string) string {
	s := r.share(system)
	return fmt.Sprintf("%.2f (%.2f–%.2f)", s.Median, s.Min, s.Max)
}

// line returns the row as one line of progress.
func (r Row) line() string {
	return fmt.Sprintf("%-24s %s of etcd's CPU time: %s µs", r.Name, r.shareText(keelson), r.values(cpu, keelson, etcd))
}

// column is a column of a table.
type column struct {
	heading string
	cell    func(Row) string
}

func valuesColumn(heading string, of figure, systems ...string) column {
	return column{heading, func(r Row) string { return r.values(of, systems...) }}
}

func shareColumn(heading, system string) column {
	return column{heading, func(r Row) string { return r.shareText(system) }}
}

func ratioColumn(heading string, of figure, system string) column {
	return column{heading, func(r Row) string { return number(r.ratio(of, system)) }}
}

var (
	nameColumn  = column{"Row", func(r Row) string { return r.Name }}
	titleColumn = column{"Workload", func(r Row) string { return r.Title }}
)

// table returns a Markdown table that is also aligned as plain text. All columns but the first are numbers.
func table(rows []Row, columns ...column) string {
	lines := make([]string, len(rows)+2)
	for i, c := range columns {
		cells := []string{c.heading, "---"}
		for _, r := range rows {
			cells = append(cells, c.cell(r))
		}
		width := 0
		for _, cell := range cells {
			width = max(width, len([]rune(cell)))
		}
		cells[1] = strings.Repeat("-", width-1) + ":"
		if i == 0 {
			cells[1] = strings.Repeat("-", width)
			width = -width
		}
		for n, cell := range cells {
			lines[n] += fmt.Sprintf("| %*s ", width, cell)
		}
	}
	return strings.Join(lines, "|\n") + "|\n"
}

func cpuTable(rows []Row, first column) string {
	return table(rows, first,
		shareColumn("Share of etcd's CPU time", keelson),
		valuesColumn("Keelson, µs", cpu, keelson),
		valuesColumn("etcd, µs", cpu, etcd),
		valuesColumn("Floor, µs", cpu, floorSystem),
		valuesColumn("Context switches", switches, keelson, etcd, floorSystem),
	)
}

func speedTable(rows []Row, first column) string {
	return table(having(rows, rate), first,
		valuesColumn("Requests per second", rate, keelson, etcd),
		valuesColumn("p50, ms", p50, keelson, etcd),
		valuesColumn("p99, ms", p99, keelson, etcd),
		valuesColumn("Floor's p50, ms", p50, floorSystem),
	)
}

func memoryTable(rows []Row, first column) string {
	return table(having(rows, memory), first,
		ratioColumn("Share of etcd's memory", memory, keelson),
		valuesColumn("Keelson, MB", memory, keelson),
		valuesColumn("etcd, MB", memory, etcd),
	)
}

// having returns the rows that measure a figure.
func having(rows []Row, of figure) []Row {
	return slices.DeleteFunc(slices.Clone(rows), func(r Row) bool { return r.value(of, keelson) == 0 })
}

// summary returns the tables that are printed at the end of a run.
func (res *Results) summary() string {
	parts := []string{
		"Per request, or per second for the idle cluster. Cells with several figures are Keelson / etcd / floor.\n",
		cpuTable(res.Rows, nameColumn),
	}
	if len(having(res.Rows, rate)) > 0 {
		parts = append(parts, speedTable(res.Rows, nameColumn))
	}
	if len(having(res.Rows, memory)) > 0 {
		parts = append(parts, memoryTable(res.Rows, nameColumn))
	}
	if _, ok := res.Versions[before]; ok {
		parts = append(parts, "Before and after. Cells with two figures are before / after.\n", table(res.Rows, nameColumn,
			shareColumn("Share of etcd's CPU, before", before),
			shareColumn("after", keelson),
			valuesColumn("CPU, µs", cpu, before, keelson),
			valuesColumn("Context switches", switches, before, keelson),
			valuesColumn("Requests per second", rate, before, keelson),
			valuesColumn("p50, ms", p50, before, keelson),
			valuesColumn("p99, ms", p99, before, keelson),
			valuesColumn("Memory, MB", memory, before, keelson),
		))
	}
	return strings.Join(parts, "\n")
}

func percent(x float64) string { return fmt.Sprintf("%.0f%%", 100*x) }

// shortTable compares the main figures with etcd's, for readers who do not need the details.
func shortTable(rows []Row) string {
	times := func(r Row, of figure) string {
		if r.ratio(of, keelson) == 0 {
			return number(0)
		}
		return number(r.ratio(of, keelson)) + "×"
	}
	return table(rows, titleColumn,
		column{"Server CPU time", func(r Row) string { return percent(r.ratio(cpu, keelson)) }},
		column{"Throughput", func(r Row) string {
			if r.Paced {
				return "fixed rate"
			}
			return times(r, rate)
		}},
		column{"Median latency", func(r Row) string { return times(r, p50) }},
		column{"p99 latency", func(r Row) string { return times(r, p99) }},
	)
}
