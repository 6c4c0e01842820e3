package standard

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"text/template"
)

// These are the published files, relative to the root of the repository.
const (
	publishedFile = "bench/results/published.json"
	pageFile      = "docs/reference/benchmarks.md"
	chartFile     = "docs/images/performance.svg"
	readmeFile    = "README.md"
)

// repoRoot is the root of the repository, as seen from the directory in which the benchmarks run.
const repoRoot = ".."

// The part of the README between these lines is generated.
const (
	readmeBegin = "<!-- The results below are generated; see docs/develop/bench.md. -->\n"
	readmeEnd   = "<!-- End of the generated results. -->\n"
)

var (
	//go:embed page.tmpl
	pageTemplate string
	//go:embed readme.tmpl
	readmeTemplate string
)

// Publish rewrites the published files from the results file in os.Args, and exits.
func Publish() {
	flag.Usage = func() { fmt.Fprintln(os.Stderr, "Usage: bench publish RESULTS.json") }
	flag.Parse()
	if flag.NArg() != 1 {
		flag.Usage()
		os.Exit(2)
	}
	res, err := readResults(flag.Arg(0))
	if err == nil {
		err = res.publish(repoRoot)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "Error:", err)
		os.Exit(1)
	}
}

func readResults(file string) (*Results, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	res := &Results{}
	if err := json.Unmarshal(b, res); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return res, nil
}

func (res *Results) publish(root string) error {
	files, err := res.generate(root)
	if err != nil {
		return err
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o644); err != nil {
			return err
		}
	}
	fmt.Printf("Wrote %s, %s, %s and %s.\n", publishedFile, pageFile, chartFile, readmeFile)
	return res.save(filepath.Join(root, publishedFile))
}

// generate returns the contents of the page, the chart and the README, by file name. It rejects a run that lacks rows,
// because leaving out the weak ones must not be possible.
func (res *Results) generate(root string) (map[string]string, error) {
	for _, st := range stages() {
		for _, r := range st.rows {
			if res.row(r.name).ratio(cpu, keelson) == 0 {
				return nil, fmt.Errorf("the run has no result for the row %s; only complete runs can be published", r.name)
			}
		}
	}
	old, err := os.ReadFile(filepath.Join(root, readmeFile))
	if err != nil {
		return nil, err
	}
	head, rest, _ := strings.Cut(string(old), readmeBegin)
	_, tail, ok := strings.Cut(rest, readmeEnd)
	if !ok {
		return nil, fmt.Errorf("%s lacks the lines %q and %q", readmeFile, readmeBegin, readmeEnd)
	}
	page, pageErr := res.render(pageTemplate)
	section, readmeErr := res.render(readmeTemplate)
	return map[string]string{
		pageFile:   page,
		chartFile:  res.chart(),
		readmeFile: head + readmeBegin + "\n" + section + "\n" + readmeEnd + tail,
	}, errors.Join(pageErr, readmeErr)
}

// row returns the row with the given name, or an empty row.
func (res *Results) row(name string) Row {
	i := slices.IndexFunc(res.Rows, func(r Row) bool { return r.Name == name })
	if i < 0 {
		return Row{}
	}
	return res.Rows[i]
}

// weakestFirst returns the rows ordered by Keelson's share of etcd's CPU time, from the highest to the lowest.
func (res *Results) weakestFirst() []Row {
	return slices.SortedStableFunc(slices.Values(res.Rows), func(a, b Row) int {
		return cmp.Compare(b.ratio(cpu, keelson), a.ratio(cpu, keelson))
	})
}

// readmeRows returns the three weakest rows, the strongest one, and those that describe most clusters.
func (res *Results) readmeRows() []Row {
	typical := []string{"put/1/leader", "get/1/leader", "put/500/all", "kubernetes", "idle"}
	var rows []Row
	for i, r := range res.weakestFirst() {
		if i < 3 || i == len(res.Rows)-1 || slices.Contains(typical, r.Name) {
			rows = append(rows, r)
		}
	}
	return rows
}

// comparison is a figure in which Keelson can be worse than etcd.
type comparison struct {
	Name, Unit   string
	of           figure
	moreIsBetter bool
}

var comparisons = []comparison{
	{Name: "CPU time", Unit: "µs", of: cpu},
	{Name: "context switches", of: switches},
	{Name: "requests per second", of: rate, moreIsBetter: true},
	{Name: "median latency", Unit: "ms", of: p50},
	{Name: "p99 latency", Unit: "ms", of: p99},
	{Name: "memory", Unit: "MB", of: memory},
}

// loss is a figure of a row in which Keelson was worse than etcd.
type loss struct {
	Title                string
	Figure               comparison
	Keelson, Etcd, Ratio float64
}

// severity returns how many times worse Keelson was.
func (l loss) severity() float64 {
	if l.Figure.moreIsBetter {
		return 1 / l.Ratio
	}
	return l.Ratio
}

// losses returns every figure in which Keelson was worse than etcd by 1% or more, with the worst first. It ignores
// rates that the load dictates.
func (res *Results) losses() []loss {
	var all []loss
	for _, r := range res.Rows {
		for _, c := range comparisons {
			l := loss{r.Title, c, r.value(c.of, keelson), r.value(c.of, etcd), r.ratio(c.of, keelson)}
			if l.Ratio > 0 && l.severity() >= 1.01 && !(c.moreIsBetter && r.Paced) {
				all = append(all, l)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b loss) int { return cmp.Compare(b.severity(), a.severity()) })
	return all
}

// render executes a template and wraps its paragraphs, whose length depends on the results.
func (res *Results) render(text string) (string, error) {
	sorted := res.weakestFirst()
	t, err := template.New("").Funcs(template.FuncMap{
		"number":      number,
		"thousands":   thousands,
		"row":         res.row,
		"losses":      res.losses,
		"weakest":     func() Row { return sorted[0] },
		"strongest":   func() Row { return sorted[len(sorted)-1] },
		"cpuShare":    func(r Row) string { return percent(r.ratio(cpu, keelson)) },
		"memoryShare": func(r Row) string { return percent(r.ratio(memory, keelson)) },
		"overFloor":   func(r Row) string { return fmt.Sprintf("%.1f", r.value(cpu, keelson)/r.value(cpu, floorSystem)) },
		"weakTable":   func() string { return shortTable(sorted[:5]) },
		"readmeTable": func() string { return shortTable(res.readmeRows()) },
		"cpuTable":    func() string { return cpuTable(res.Rows, titleColumn) },
		"speedTable":  func() string { return speedTable(res.Rows, titleColumn) },
		"memoryTable": func() string { return memoryTable(res.Rows, titleColumn) },
	}).Parse(text)
	if err != nil {
		return "", err
	}
	var b strings.Builder
	err = t.Execute(&b, res)
	return wrap(b.String()), err
}

// wrap fills paragraphs and list items to 120 columns, and leaves one empty line between blocks.
func wrap(text string) string {
	var blocks []string
	for block := range strings.SplitSeq(text, "\n\n") {
		block = strings.Trim(block, "\n")
		switch {
		case block == "":
			continue
		case strings.HasPrefix(block, "- "):
			items := strings.Split(block[len("- "):], "\n- ")
			for i, item := range items {
				items[i] = fill("- "+item, "  ")
			}
			block = strings.Join(items, "\n")
		case !strings.ContainsAny(block[:1], "|!<#"):
			block = fill(block, "")
		}
		blocks = append(blocks, block)
	}
	return strings.Join(blocks, "\n\n") + "\n"
}

// unbreakable matches a word, or a link with the spaces in its text.
var unbreakable = regexp.MustCompile(`(\[[^]]*]|\S)+`)

func fill(paragraph, indent string) string {
	words := unbreakable.FindAllString(strings.Join(strings.Fields(paragraph), " "), -1)
	lines := []string{words[0]}
	for _, word := range words[1:] {
		last := &lines[len(lines)-1]
		if len(*last)+1+len(word) > 120 {
			lines = append(lines, indent+word)
		} else {
			*last += " " + word
		}
	}
	return strings.Join(lines, "\n")
}
