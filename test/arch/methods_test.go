package arch

import (
	"go/ast"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// maxMethods is the most methods that a type may have. Every method can touch every field, so whoever changes a
// larger type has too much to read.
const maxMethods = 100

// TestTypesStaySmall checks the number of methods of every type in the repository. Methods that are promoted from
// the repository's own types count too, so that embedding cannot hide a large type. Test files are not counted.
func TestTypesStaySmall(t *testing.T) {
	all := methodIndex{declared: map[typeID][]string{}, embeds: map[typeID][]typeID{}}
	walkBelow(t, "../..", false, func(pkg, _ string, f *ast.File) { all.add(pkg, f) })
	if len(all.declared) == 0 {
		t.Fatal("found no methods in the repository")
	}
	types := slices.Concat(slices.Collect(maps.Keys(all.declared)), slices.Collect(maps.Keys(all.embeds)))
	slices.Sort(types)
	for _, id := range slices.Compact(types) {
		total, declared := len(all.methods(id, map[typeID]bool{})), len(all.declared[id])
		if total > maxMethods {
			t.Errorf("%s has %d methods (%d declared, %d promoted), want at most %d: move one of its jobs to another type",
				id, total, declared, total-declared, maxMethods)
		}
	}
}

// typeID is a type's directory in the repository, a dot, and its name.
type typeID string

// methodIndex holds the methods that each type declares, and the types that it embeds.
type methodIndex struct {
	declared map[typeID][]string
	embeds   map[typeID][]typeID
}

func (x methodIndex) add(pkg string, f *ast.File) {
	dirs := map[string]string{"": pkg} // by qualifier
	for _, im := range f.Imports {
		imported, _ := strconv.Unquote(im.Path.Value)
		qualifier := path.Base(imported)
		if im.Name != nil {
			qualifier = im.Name.Name
		}
		dirs[qualifier] = strings.TrimPrefix(imported, module)
	}
	idOf := func(e ast.Expr) typeID {
		qualifier, name := typeName(e)
		return typeID(dirs[qualifier] + "." + name)
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if n.Recv != nil {
				id := idOf(n.Recv.List[0].Type)
				if !slices.Contains(x.declared[id], n.Name.Name) { // it may be declared once for each platform
					x.declared[id] = append(x.declared[id], n.Name.Name)
				}
			}
		case *ast.TypeSpec:
			id := idOf(n.Name)
			for _, embedded := range embeddedTypes(n.Type) {
				x.embeds[id] = append(x.embeds[id], idOf(embedded))
			}
		}
		return true
	})
}

// methods returns the names of a type's declared and promoted methods. It skips the types that it has visited,
// because types may embed each other through pointers.
func (x methodIndex) methods(id typeID, visited map[typeID]bool) []string {
	if visited[id] {
		return nil
	}
	visited[id] = true
	names := slices.Clone(x.declared[id])
	for _, embedded := range x.embeds[id] {
		names = append(names, x.methods(embedded, visited)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
