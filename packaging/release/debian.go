package main

import (
	"compress/gzip"
	"io"
	"os"
	"path/filepath"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
)

// debian writes the Debian package for one architecture and returns its file name. The package contains both
// the server and the tools. It replaces Debian's etcd-server and etcd-client, which install files with the
// same names.
func (r release) debian(arch string) (string, error) {
	stage, err := os.MkdirTemp("", "keelson-deb")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(stage)

	var contents files.Contents
	add := func(kind, name, from string, mode os.FileMode) {
		contents = append(contents, &files.Content{Type: kind, Destination: name, Source: from,
			FileInfo: &files.ContentFileInfo{Owner: "root", Group: "root", Mode: mode, MTime: r.time}})
	}
	packed := func(name, from string) error { // manual pages and change logs are compressed in Debian
		to := filepath.Join(stage, filepath.Base(name))
		add(files.TypeFile, name, to, 0o644)
		return create(to, func(w io.Writer) error {
			zw, err := gzip.NewWriterLevel(w, gzip.BestCompression)
			if err != nil {
				return err
			}
			if err := (file{from: from}).copyTo(zw); err != nil {
				return err
			}
			return zw.Close()
		})
	}
	for _, name := range programs(platform{"linux", arch}) {
		add(files.TypeFile, "/usr/bin/"+name, filepath.Join(r.dist, "programs", "linux-"+arch, name), 0o755)
		if err := packed("/usr/share/man/man1/"+name+".1.gz", filepath.Join(r.dist, "man", name+".1")); err != nil {
			return "", err
		}
	}
	for _, name := range []string{"etcdctl", "etcdutl"} {
		script := filepath.Join(r.dist, "completions", name)
		add(files.TypeFile, "/usr/share/bash-completion/completions/"+name, script+".bash", 0o644)
		add(files.TypeFile, "/usr/share/zsh/vendor-completions/_"+name, script+".zsh", 0o644)
		add(files.TypeFile, "/usr/share/fish/vendor_completions.d/"+name+".fish", script+".fish", 0o644)
	}
	systemd := filepath.Join(r.root, "packaging", "systemd")
	add(files.TypeFile, "/usr/lib/systemd/system/etcd.service", filepath.Join(systemd, "etcd.service"), 0o644)
	// dpkg keeps changes that the administrator has made to this file.
	add(files.TypeConfigNoReplace, "/etc/etcd/etcd.env", filepath.Join(systemd, "etcd.env"), 0o640)

	doc := "/usr/share/doc/keelson/"
	if err := packed(doc+"changelog.gz", filepath.Join(r.root, "CHANGELOG.md")); err != nil {
		return "", err
	}
	if err := packed(doc+licenses+".gz", filepath.Join(r.dist, licenses)); err != nil {
		return "", err
	}
	add(files.TypeFile, doc+"copyright", filepath.Join(r.root, "LICENSE"), 0o644)

	scripts := filepath.Join(r.root, "packaging", "release", "debian")
	etcd := []string{"etcd", "etcd-client", "etcd-server"}
	info := nfpm.WithDefaults(&nfpm.Info{
		Name: "keelson", Version: r.version, Arch: arch, Platform: "linux", MTime: r.time, DisableGlobbing: true,
		Section: "database", Maintainer: "Keelson's maintainers <maintainers@keelson.invalid>",
		Description: "distributed key-value store, a drop-in replacement for etcd\n" +
			"Provides the etcd server and the tools etcdctl and etcdutl, with etcd's API,\n" +
			"flags and raft protocol. etcd.service is not enabled or started automatically.",
		Overridables: nfpm.Overridables{
			Contents: contents, Depends: []string{"passwd"},
			Conflicts: etcd, Replaces: etcd, Provides: etcd,
			Deb: nfpm.Deb{Compression: "gzip:6"}, // 9, the default, takes three times as long and saves only 1 %
			Scripts: nfpm.Scripts{
				PreInstall:  filepath.Join(scripts, "preinst"),
				PostInstall: filepath.Join(scripts, "postinst"),
				PreRemove:   filepath.Join(scripts, "prerm"),
				PostRemove:  filepath.Join(scripts, "postrm"),
			},
		},
	})
	name := deb.Default.ConventionalFileName(info)
	return name, create(filepath.Join(r.dist, name), func(w io.Writer) error { return deb.Default.Package(info, w) })
}
