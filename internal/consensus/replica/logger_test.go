package replica

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestRaftFormats checks that raft still logs the format strings that raftLogger recognizes. If an upgrade
// of raft reworded one of them, a member with a damaged log would crash instead of explaining what to do.
//
// The test reads raft's source because some of these panics cannot be provoked through its API.
func TestRaftFormats(t *testing.T) {
	calls := raftLogCalls(t)
	for _, want := range []raftLogCall{
		{"Panicf", raftCommitBeyondLog},
		{"Panicf", raftConflict},
		{"Panicf", raftAppendCommitted},
		{"Panicf", raftStateBeyondLog},
		{"Panicf", raftScanFailed},
		{"Infof", raftMissingUnstable},
	} {
		found := slices.ContainsFunc(calls, func(c raftLogCall) bool {
			return c.method == want.method && strings.HasPrefix(c.format, want.format)
		})
		if !found {
			t.Errorf("raft no longer calls %s with a format that starts with %q", want.method, want.format)
		}
	}
}

// raftLogCall is a method call whose first argument is a string literal.
type raftLogCall struct{ method, format string }

// raftLogCalls returns all such calls in the version of raft that this module uses.
func raftLogCalls(t *testing.T) []raftLogCall {
	t.Helper()
	const format = `{{.Dir}}{{range .GoFiles}}{{"\n"}}{{.}}{{end}}`
	out, err := exec.CommandContext(t.Context(), "go", "list", "-find", "-f", format, "go.etcd.io/raft/v3").Output()
	if err != nil {
		t.Fatalf("find raft's source: %v", err)
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	dir, names := lines[0], lines[1:]
	var calls []raftLogCall
	for _, name := range names {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatalf("parse raft's source: %v", err)
		}
		for node := range ast.Preorder(file) {
			call, ok := node.(*ast.CallExpr)
			if !ok || len(call.Args) == 0 {
				continue
			}
			method, isMethod := call.Fun.(*ast.SelectorExpr)
			literal, isLiteral := call.Args[0].(*ast.BasicLit)
			if !isMethod || !isLiteral {
				continue
			}
			if text, err := strconv.Unquote(literal.Value); err == nil {
				calls = append(calls, raftLogCall{method.Sel.Name, text})
			}
		}
	}
	return calls
}
