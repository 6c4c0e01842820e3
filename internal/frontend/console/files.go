package console

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
)

//go:embed web
var embedded embed.FS

// files holds the static files. Their paths begin with a hash of all their contents, so browsers can
// cache them indefinitely.
type files struct {
	prefix string
	index  []byte
	byName map[string][]byte
}

var contentTypes = map[string]string{
	".js":  "text/javascript; charset=utf-8",
	".css": "text/css; charset=utf-8",
	".svg": "image/svg+xml",
	".txt": "text/plain; charset=utf-8",
}

// loadFiles reads the embedded files. It adds pages.js, which exports each file of web/pages.
func loadFiles() *files {
	f, hash := &files{byName: map[string][]byte{}}, sha256.New()
	var pages []byte
	err := fs.WalkDir(embedded, "web", func(file string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		name := strings.TrimPrefix(file, "web/")
		if page, ok := strings.CutPrefix(name, "pages/"); ok {
			pages = fmt.Appendf(pages, "export { default as %s } from './%s'\n", strings.TrimSuffix(page, ".js"), name)
		}
		f.byName[name], err = embedded.ReadFile(file)
		hash.Write(f.byName[name])
		return err
	})
	if err != nil {
		panic(err) // reading embedded files cannot fail
	}
	f.byName["pages.js"] = pages
	f.prefix = fmt.Sprintf("/static/%.6x/", hash.Sum(nil))
	f.index = bytes.ReplaceAll(f.byName["index.html"], []byte("/static/"), []byte(f.prefix))
	return f
}

func (f *files) serve(w http.ResponseWriter, r *http.Request) {
	body, contentType := f.index, "text/html; charset=utf-8"
	if r.URL.Path != "/" {
		body, contentType = f.byName[strings.TrimPrefix(r.URL.Path, f.prefix)], contentTypes[path.Ext(r.URL.Path)]
		if body == nil || contentType == "" {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Cache-Control", "max-age=31536000, immutable")
	}
	w.Header().Set("Content-Type", contentType)
	_, _ = w.Write(body) // fails only if the browser has disconnected
}
