package main

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// file is a file or directory in a package.
type file struct {
	name string // path in the package, with slashes
	from string // path of the file that is copied; "" for a directory
	mode fs.FileMode
}

// documents lists the documentation to include. The paths in the archives are the same as in the repository,
// so that links and commands work in both places.
var documents = []string{
	"LICENSE", "README.md", "CHANGELOG.md", "docs",
	"packaging/systemd", "packaging/kubernetes", "packaging/helm", "packaging/monitoring",
}

// archive packs the programs of a platform with documents, manual pages and
// completions. It returns the name of the archive.
func (r release) archive(p platform) (string, error) {
	top := "keelson-" + r.version + "-" + p.os + "-" + p.arch
	files := []file{{top + "/" + licenses, filepath.Join(r.dist, licenses), 0o644}}
	for _, name := range programs(p) {
		files = append(files, file{top + "/bin/" + name, filepath.Join(r.dist, "programs", p.os+"-"+p.arch, name), 0o755})
	}
	trees := map[string]string{"man": filepath.Join(r.dist, "man"), "completions": filepath.Join(r.dist, "completions")}
	for _, name := range documents {
		trees[name] = filepath.Join(r.root, filepath.FromSlash(name))
	}
	for name, from := range trees {
		found, err := tree(path.Join(top, name), from)
		if err != nil {
			return "", err
		}
		files = append(files, found...)
	}
	slices.SortFunc(files, func(a, b file) int { return strings.Compare(a.name, b.name) })

	write, name := writeTarGz, top+".tar.gz"
	if p.os == "windows" {
		write, name = writeZip, top+".zip"
	}
	return name, create(filepath.Join(r.dist, name), func(w io.Writer) error { return write(w, files, r.time) })
}

// chart packs the Helm chart and returns the name of the archive. Unlike `helm package`, it needs no other program
// and produces the same bytes each time.
func (r release) chart() (string, error) {
	files, err := tree("etcd", filepath.Join(r.root, "packaging", "helm", "etcd"))
	if err != nil {
		return "", err
	}
	files = append(files, file{"etcd/LICENSE", filepath.Join(r.root, "LICENSE"), 0o644})
	name := "keelson-" + r.version + "-chart.tgz"
	return name, create(filepath.Join(r.dist, name), func(w io.Writer) error { return writeTarGz(w, files, r.time) })
}

// tree lists the files under the given source path, or only that path if it is a regular file.
func tree(name, from string) ([]file, error) {
	var files []file
	err := filepath.WalkDir(from, func(at string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		rel, err := filepath.Rel(from, at)
		files = append(files, file{path.Join(name, filepath.ToSlash(rel)), at, 0o644})
		return err
	})
	return files, err
}

// create creates a file, writes it and closes it.
func create(name string, write func(io.Writer) error) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	if err := write(f); err != nil {
		f.Close()
		return err
	}
	return f.Close()
}

func writeTarGz(w io.Writer, files []file, at time.Time) error {
	zw := gzip.NewWriter(w)
	if err := writeTar(zw, files, at); err != nil {
		return err
	}
	return zw.Close()
}

func writeTar(w io.Writer, files []file, at time.Time) error {
	tw := tar.NewWriter(w)
	for _, f := range files {
		h := &tar.Header{Name: f.name, Typeflag: tar.TypeReg, Mode: int64(f.mode.Perm()), ModTime: at}
		if f.mode&fs.ModeSticky != 0 {
			h.Mode |= 0o1000
		}
		if f.from == "" {
			h.Name, h.Typeflag = f.name+"/", tar.TypeDir
		} else {
			info, err := os.Stat(f.from)
			if err != nil {
				return err
			}
			h.Size = info.Size()
		}
		if err := tw.WriteHeader(h); err != nil {
			return err
		}
		if err := f.copyTo(tw); err != nil {
			return err
		}
	}
	return tw.Close()
}

func writeZip(w io.Writer, files []file, at time.Time) error {
	zw := zip.NewWriter(w)
	for _, f := range files {
		h := &zip.FileHeader{Name: f.name, Method: zip.Deflate, Modified: at}
		h.SetMode(f.mode)
		out, err := zw.CreateHeader(h)
		if err != nil {
			return err
		}
		if err := f.copyTo(out); err != nil {
			return err
		}
	}
	return zw.Close()
}

func (f file) copyTo(w io.Writer) error {
	if f.from == "" {
		return nil
	}
	in, err := os.Open(f.from)
	if err != nil {
		return err
	}
	defer in.Close()
	_, err = io.Copy(w, in)
	return err
}
