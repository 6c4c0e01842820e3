package health

import (
	"keelson/internal/base"
	"keelson/internal/consensus/replica"
)

// reportOrder is the order in which Problems lists the kinds.
var reportOrder = []base.ProblemKind{
	base.ProblemDiskFull,
	base.ProblemNotFollowing,
	base.ProblemWithdrawn,
	base.ProblemOtherKeys,
	base.ProblemNoMajority,
	base.ProblemOtherGeneration,
	base.ProblemDiskSlow,
	base.ProblemPaused,
	base.ProblemMemoryLow,
	base.ProblemCertificate,
	base.ProblemTLSFiles,
}

// SetProblem records the text that describes a problem of the given kind. An empty text clears the
// problem. SetProblem reports whether the text changed, so that callers can log each change once.
func (m *Monitor) SetProblem(kind base.ProblemKind, text string) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.problems[kind] == text {
		return false
	}
	m.problems[kind] = text
	m.cfg.Metrics.Problem(string(kind), text != "")
	return true
}

// Problem returns the text of the current problem of the given kind, or "" if there is none.
func (m *Monitor) Problem(kind base.ProblemKind) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.problems[kind]
}

// Problems returns all current problems of this member.
func (m *Monitor) Problems() (all []base.Problem) {
	for _, kind := range reportOrder {
		text := m.Problem(kind)
		if text == "" {
			continue
		}
		if kind == base.ProblemNotFollowing && m.cfg.Replica.Condition().Cause == replica.OutOfSpace {
			kind = base.ProblemDiskFull // report the cause, because it determines the remedy
		}
		all = append(all, base.Problem{Kind: kind, Text: text})
	}
	return all
}

// ProblemTexts returns the texts of Problems.
func (m *Monitor) ProblemTexts() (texts []string) {
	for _, p := range m.Problems() {
		texts = append(texts, p.Text)
	}
	return texts
}
