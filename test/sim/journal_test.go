package sim

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap/zapcore"

	"keelson/internal/base/clock"
)

// journal holds the members' most recent log lines. It also checks that no term has two leaders.
type journal struct {
	start time.Time
	enc   zapcore.Encoder

	mu      sync.Mutex
	lines   []string // the most recent log lines
	plan    []string // all faults and restarts
	said    map[string]int
	leaders map[uint64]string // by term
	wrong   []string
}

const journalLines = 40_000

var ledTerm = regexp.MustCompile(`^([0-9a-f]+) became leader at term ([0-9]+)$`)

func newJournal() *journal {
	return &journal{
		start:   clock.Real{}.Now(),
		said:    map[string]int{},
		leaders: map[uint64]string{},
		enc: zapcore.NewConsoleEncoder(
			zapcore.EncoderConfig{MessageKey: "m", LevelKey: "l", EncodeLevel: zapcore.CapitalLevelEncoder,
				EncodeDuration: zapcore.StringDurationEncoder, EncodeTime: zapcore.RFC3339NanoTimeEncoder},
		),
	}
}

// note adds a line from the simulator itself.
func (j *journal) note(format string, args ...any) {
	line := j.add("------", fmt.Sprintf(format, args...))
	j.mu.Lock()
	defer j.mu.Unlock()
	j.plan = append(j.plan, line)
}

// error records a problem. It does not acquire any of the cluster's locks.
func (j *journal) error(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	j.note("PROBLEM: %s", text)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.wrong = append(j.wrong, text)
}

// add appends a line stamped with bubble time, because the members' clocks may differ.
func (j *journal) add(who, text string) string {
	line := fmt.Sprintf("%9.3f %s %s", clock.Real{}.Now().Sub(j.start).Seconds(), who, text)
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.lines) >= journalLines {
		j.lines = append(j.lines[:0], j.lines[journalLines/2:]...)
	}
	j.lines = append(j.lines, line)
	return line
}

func (j *journal) newest(n int) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.Join(j.lines[max(0, len(j.lines)-n):], "\n")
}

// count returns how often members have logged a message.
func (j *journal) count(message string) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.said[message]
}

// newestTerm returns the highest term that had a leader.
func (j *journal) newestTerm() (term uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for t := range j.leaders {
		term = max(term, t)
	}
	return term
}

// anotherCluster forgets the recorded terms, because a forced new cluster has its own terms.
func (j *journal) anotherCluster() {
	j.mu.Lock()
	defer j.mu.Unlock()
	clear(j.leaders)
}

// journalCore is a zapcore.Core that writes one member's log to the journal.
type journalCore struct {
	j    *journal
	name string
	with []zapcore.Field
}

func (c journalCore) Enabled(l zapcore.Level) bool { return l >= zapcore.InfoLevel }

func (c journalCore) With(f []zapcore.Field) zapcore.Core {
	c.with = append(c.with[:len(c.with):len(c.with)], f...)
	return c
}

func (c journalCore) Check(e zapcore.Entry, to *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.Enabled(e.Level) {
		return to.AddCore(e, c)
	}
	return to
}

func (c journalCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	b, err := c.j.enc.EncodeEntry(e, append(c.with[:len(c.with):len(c.with)], fields...))
	if err != nil {
		return err
	}
	c.j.add(c.name, strings.TrimSpace(b.String()))
	b.Free()
	c.j.mu.Lock()
	defer c.j.mu.Unlock()
	c.j.said[e.Message]++
	if m := ledTerm.FindStringSubmatch(e.Message); m != nil {
		term, _ := strconv.ParseUint(m[2], 10, 64)
		if other, ok := c.j.leaders[term]; ok && other != m[1] {
			c.j.wrong = append(c.j.wrong, fmt.Sprintf("%s and %s both led term %d", other, m[1], term))
		}
		c.j.leaders[term] = m[1]
	}
	return nil
}

func (c journalCore) Sync() error { return nil }
