package arch

import (
	"go/ast"
	"testing"
)

// TestConfigIsNotEmbedded checks that types keep their configuration private. An embedded Config exports every
// dependency, which lets other packages reach through one part to get at another, unseen by TestImportsPointDown.
func TestConfigIsNotEmbedded(t *testing.T) {
	walk(t, false, func(_, file string, f *ast.File) {
		ast.Inspect(f, func(n ast.Node) bool {
			for _, embedded := range embeddedTypes(n) {
				if _, name := typeName(embedded); name == "Config" {
					t.Errorf("%s has a struct that embeds a Config: keep it in an unexported field named cfg", file)
				}
			}
			return true
		})
	})
}

// embeddedTypes returns the types that n embeds, if n is a struct type.
func embeddedTypes(n ast.Node) (types []ast.Expr) {
	st, ok := n.(*ast.StructType)
	if !ok {
		return nil
	}
	for _, field := range st.Fields.List {
		if len(field.Names) == 0 {
			types = append(types, field.Type)
		}
	}
	return types
}

// typeName returns the name of a named type, ignoring pointers and type arguments. The qualifier is the package name
// in front of it, if any.
func typeName(e ast.Expr) (qualifier, name string) {
	switch e := e.(type) {
	case *ast.Ident:
		return "", e.Name
	case *ast.SelectorExpr:
		_, qualifier = typeName(e.X)
		return qualifier, e.Sel.Name
	case *ast.StarExpr:
		return typeName(e.X)
	case *ast.IndexExpr:
		return typeName(e.X)
	case *ast.IndexListExpr:
		return typeName(e.X)
	}
	return "", ""
}
