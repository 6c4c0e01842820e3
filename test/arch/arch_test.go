package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// floors lists the subsystems by layer, lowest first. A subsystem may import only subsystems on lower floors,
// so two subsystems on the same floor never import each other. Each subsystem's doc.go states the same rule in
// prose.
var floors = [][]string{
	{"base"},
	{"config", "telemetry", "storage"},
	{"state"},
	{"consensus"},
	{"server"},
	{"ops", "frontend"},
	{"app", "cli"},
	{"testing"},
}

const (
	module      = "keelson/"
	internalDir = "../../internal"
)

// floorOf returns the subsystem and floor of a package below internal. The floor is -1 if the subsystem is not
// listed.
func floorOf(pkg string) (subsystem string, floor int) {
	subsystem, _, _ = strings.Cut(pkg, "/")
	floor = slices.IndexFunc(floors, func(names []string) bool { return slices.Contains(names, subsystem) })
	return subsystem, floor
}

func TestImportsPointDown(t *testing.T) {
	walk(t, false, func(pkg, file string, f *ast.File) {
		from, fromFloor := floorOf(pkg)
		if fromFloor < 0 {
			t.Errorf("%s belongs to no subsystem: move it into one, or add %s to floors", file, from)
			return
		}
		for _, im := range f.Imports {
			path, _ := strconv.Unquote(im.Path.Value)
			imported, isOurs := strings.CutPrefix(path, module+"internal/")
			to, toFloor := floorOf(imported)
			if isOurs && to != from && toFloor >= fromFloor {
				t.Errorf("%s imports %s, but %s is not below %s: move what both need down, "+
					"or declare an interface in the importing package", file, path, to, from)
			}
		}
	})
}

// TestSubsystemsStateTheirImports checks that each subsystem has a doc.go that says what it may import.
func TestSubsystemsStateTheirImports(t *testing.T) {
	for _, name := range slices.Concat(floors...) {
		file := filepath.Join(internalDir, name, "doc.go")
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		text := strings.Join(strings.Fields(f.Doc.Text()), " ")
		if !strings.Contains(text, "may import") {
			t.Errorf("%s does not say what the subsystem may import", file)
		}
	}
}

// TestProductImports checks that the product contains neither etcd's server nor test helpers.
func TestProductImports(t *testing.T) {
	for _, root := range []string{internalDir, "../../cmd", "../../embed"} {
		walkBelow(t, root, false, func(pkg, file string, f *ast.File) {
			for _, im := range f.Imports {
				path, _ := strconv.Unquote(im.Path.Value)
				if strings.HasPrefix(path+"/", "go.etcd.io/etcd/server/v3/") {
					t.Errorf("%s imports %s, which only test modules may do", file, path)
				}
				if strings.HasPrefix(path, module+"internal/testing/") && !strings.HasPrefix(pkg, "testing/") {
					t.Errorf("%s imports %s, which only tests may do", file, path)
				}
			}
		})
	}
}

// banned lists the calls that only certain packages may make.
var banned = []struct {
	pkg, name string   // the function being called
	in        []string // packages that may call it
	why       string
}{
	{"time", "Now", []string{"base/clock", "cli/etcdctl"}, "take a clock.Clock"},
	{"time", "Since", []string{"base/clock", "cli/etcdctl"}, "take a clock.Clock"},
	{"time", "Sleep", []string{"base/clock", "cli/etcdctl"}, "wait for an event, or use a clock.Clock"},
	{"time", "After", []string{"base/clock", "cli/etcdctl"}, "take a clock.Clock"},
	{"time", "NewTimer", []string{"base/clock", "cli/etcdctl"}, "take a clock.Clock"},
	{"time", "NewTicker", []string{"base/clock", "cli/etcdctl"}, "take a clock.Clock"},
	{"time", "AfterFunc", []string{"base/clock", "cli/etcdctl"}, "take a clock.Clock"},
	{"os", "Open", []string{"base/vfs", "cli/etcdctl"}, "take a vfs.FS"},
	{"os", "OpenFile", []string{"base/vfs", "cli/etcdctl"}, "take a vfs.FS"},
	{"os", "Create", []string{"base/vfs", "cli/etcdctl"}, "take a vfs.FS"},
	{"os", "ReadFile", []string{"base/vfs", "cli/etcdctl"}, "take a vfs.FS"},
	{"os", "WriteFile", []string{"base/vfs", "cli/etcdctl"}, "take a vfs.FS"},
	{"os", "Remove", []string{"base/vfs", "cli/etcdctl"}, "take a vfs.FS"},
	{"os", "Rename", []string{"base/vfs", "cli/etcdctl"}, "take a vfs.FS"},
	{"exec", "Command", []string{"cli/etcdctl"}, noChildren},
	{"exec", "CommandContext", []string{"cli/etcdctl", "storage/encryption/keyring"}, noChildren},
	{"keyring", "RunProgram", nil, noChildren},
	{"os", "StartProcess", []string{"cli/etcdctl"}, noChildren},
	{"os", "Exit", nil, "return an error: only cmd ends the process"},
}

const noChildren = "as process 1 the server reaps every child that exits, so cmd/etcd has to start " +
	"the programs that it needs (app.System.RunProgram)"

func TestBannedCalls(t *testing.T) {
	walk(t, false, func(pkg, file string, f *ast.File) {
		ast.Inspect(f, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			sel, ok := call.Fun.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			x, ok := sel.X.(*ast.Ident)
			if !ok || x.Obj != nil {
				return true
			}
			for _, b := range banned {
				if x.Name == b.pkg && sel.Sel.Name == b.name && !slices.Contains(b.in, pkg) {
					t.Errorf("%s calls %s.%s: %s", file, b.pkg, b.name, b.why)
				}
			}
			return true
		})
	})
}

// TestPackageContracts checks that every package has its package comment in doc.go and nowhere else.
func TestPackageContracts(t *testing.T) {
	docs := map[string][]string{}
	walk(t, false, func(pkg, file string, f *ast.File) {
		docs[pkg] = append(docs[pkg], nil...)
		if f.Doc != nil && strings.HasPrefix(f.Doc.Text(), "Package ") {
			docs[pkg] = append(docs[pkg], filepath.Base(file))
		}
	})
	for pkg, files := range docs {
		if len(files) != 1 || files[0] != "doc.go" {
			t.Errorf("package %s has its comment in %v: it belongs in doc.go only", pkg, files)
		}
	}
}

// TestNoInit checks that dependencies are passed to constructors rather than set up globally.
func TestNoInit(t *testing.T) {
	walk(t, false, func(_, file string, f *ast.File) {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv == nil && fn.Name.Name == "init" {
				t.Errorf("%s has an init function: pass dependencies to constructors", file)
			}
		}
	})
}

// TestNoSleepInTests checks that tests wait for events rather than for time.
func TestNoSleepInTests(t *testing.T) {
	walk(t, true, func(_, file string, f *ast.File) {
		ast.Inspect(f, func(n ast.Node) bool {
			if sel, ok := n.(*ast.SelectorExpr); ok && sel.Sel.Name == "Sleep" {
				if x, ok := sel.X.(*ast.Ident); ok && x.Name == "time" && x.Obj == nil {
					t.Errorf("%s sleeps: wait for an event or use the fake clock", file)
				}
			}
			return true
		})
	})
}

// walk parses the Go files below internal: either the tests or the other files.
func walk(t *testing.T, tests bool, visit func(pkg, file string, f *ast.File)) {
	t.Helper()
	walkBelow(t, internalDir, tests, visit)
}

// walkBelow is like walk for any directory. Package names are relative to root.
func walkBelow(t *testing.T, root string, tests bool, visit func(pkg, file string, f *ast.File)) {
	t.Helper()
	fset := token.NewFileSet()
	err := filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (d.Name() == "testdata" || d.Name() == "gen") { // a generator is a module of its own
			return filepath.SkipDir
		}
		if d.IsDir() || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") != tests {
			return nil
		}
		f, err := parser.ParseFile(fset, path, nil, parser.ParseComments)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, filepath.Dir(path))
		if err != nil {
			return err
		}
		visit(filepath.ToSlash(rel), path, f)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
