package arch

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	sourceFile = regexp.MustCompile(`(?:^|[^\w/.*-])((?:\w+/)*\w+\.go)\b`)
	comment    = regexp.MustCompile(`(?m)^//.*$`)
)

// TestNamedFilesExist checks that each source file named in a page or a package comment exists. A name
// may be any suffix of the file's path.
func TestNamedFilesExist(t *testing.T) {
	root := filepath.Join("..", "..")
	known := map[string]bool{} // every suffix of every path
	texts := map[string]string{}
	err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		rel, err := filepath.Rel(root, name)
		if err != nil {
			return err
		}
		rel = filepath.ToSlash(rel)
		page, pkg := strings.HasSuffix(rel, ".md"), strings.HasSuffix(rel, "/doc.go")
		if page || pkg {
			b, err := os.ReadFile(name)
			if err != nil {
				return err
			}
			texts[rel] = string(b)
			if pkg {
				texts[rel] = strings.Join(comment.FindAllString(string(b), -1), "\n")
			}
		}
		for rest, more := rel, strings.HasSuffix(rel, ".go"); more; _, rest, more = strings.Cut(rest, "/") {
			known[rest] = true
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(known) < 100 || len(texts) < 30 {
		t.Fatalf("found %d names and %d texts, want at least 100 and 30", len(known), len(texts))
	}
	for in, text := range texts {
		for _, m := range sourceFile.FindAllStringSubmatch(text, -1) {
			if !known[m[1]] {
				t.Errorf("%s names %s, which does not exist", in, m[1])
			}
		}
	}
}
