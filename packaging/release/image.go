package main

import (
	"bytes"
	"encoding/pem"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// tag returns the name of the images. etcd's version comes first, because kubeadm compares the old and new
// tags as semantic versions and expects an upgrade to increase the version.
func (r release) tag() string { return "keelson/etcd:" + r.etcd + "-" + r.version }

// images writes one `docker load` archive per architecture. It also writes an OCI image layout that contains
// all architectures, for containerd and registries. It returns the names of the files it wrote.
func (r release) images(platforms []platform) ([]string, error) {
	ref, err := name.NewTag(r.tag())
	if err != nil {
		return nil, err
	}
	stage, err := os.MkdirTemp("", "keelson-image")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(stage)
	certificates := filepath.Join(stage, "certificates")
	if err := os.WriteFile(certificates, publicRoots(), 0o644); err != nil {
		return nil, err
	}

	index := mutate.IndexMediaType(empty.Index, types.OCIImageIndex)
	base := "keelson-" + r.version + "-image"
	var made []string
	for _, p := range platforms {
		if p.os != "linux" {
			continue
		}
		image, err := r.image(p, certificates)
		if err != nil {
			return nil, err
		}
		file := base + "-" + p.arch + ".tar"
		if err := tarball.WriteToFile(filepath.Join(r.dist, file), ref, image); err != nil {
			return nil, err
		}
		made = append(made, file)
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image,
			Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: p.os, Architecture: p.arch}}})
	}
	if len(made) == 0 {
		return nil, nil
	}

	dir := filepath.Join(stage, "layout")
	at, err := layout.Write(dir, empty.Index)
	if err != nil {
		return nil, err
	}
	// containerd reads the whole name, other tools read the tag.
	if err := at.AppendIndex(index, layout.WithAnnotations(map[string]string{
		"io.containerd.image.name":          "docker.io/" + r.tag(),
		"org.opencontainers.image.ref.name": ref.TagStr(),
	})); err != nil {
		return nil, err
	}
	files, err := tree("", dir)
	if err != nil {
		return nil, err
	}
	file := base + ".tar"
	err = create(filepath.Join(r.dist, file), func(w io.Writer) error { return writeTar(w, files, r.time) })
	return append(made, file), err
}

// image returns an image that has the programs at the same paths as etcd's image does, and no shell. The
// default user is root, as in etcd's image, because kubeadm's data directory and keys belong to root and its
// manifest does not specify a user. The two directories are world-writable, so the image also works with any
// other user.
func (r release) image(p platform, certificates string) (v1.Image, error) {
	anyone := 0o777 | fs.ModeSticky
	files := []file{
		{"etc/ssl/certs/ca-certificates.crt", certificates, 0o644},
		{"tmp", "", anyone},
		{"usr/share/doc/keelson/LICENSE", filepath.Join(r.root, "LICENSE"), 0o644},
		{"usr/share/doc/keelson/" + licenses, filepath.Join(r.dist, licenses), 0o644},
		{"var/lib/etcd", "", anyone},
	}
	for _, program := range programs(p) {
		files = append(
			files,
			file{"usr/local/bin/" + program, filepath.Join(r.dist, "programs", p.os+"-"+p.arch, program), 0o755},
		)
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		in, out := io.Pipe()
		go func() { out.CloseWithError(writeTar(out, files, r.time)) }()
		return in, nil
	}, tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}
	image, err := mutate.ConfigFile(
		mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON),
		&v1.ConfigFile{
			OS: p.os, Architecture: p.arch, Created: v1.Time{Time: r.time}, RootFS: v1.RootFS{Type: "layers"},
			Config: v1.Config{
				Cmd: []string{"/usr/local/bin/etcd"},
				// Set no ETCD_* variables here, because they would conflict with the corresponding flags.
				Env:          []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
				WorkingDir:   "/var/lib/etcd",
				ExposedPorts: map[string]struct{}{"2379/tcp": {}, "2380/tcp": {}},
				Labels: map[string]string{
					"org.opencontainers.image.title":    "Keelson",
					"org.opencontainers.image.version":  r.version,
					"org.opencontainers.image.licenses": "Apache-2.0",
				},
			},
		},
	)
	if err != nil {
		return nil, err
	}
	return mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{
		Created: v1.Time{Time: r.time}, CreatedBy: "keelson/packaging/release"}})
}

// publicRoots returns Mozilla's root certificates, for etcdctl and discovery with
// servers that have public certificates. Roots with constraints are left out, because
// the file cannot express them.
func publicRoots() []byte {
	var text bytes.Buffer
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			_ = pem.Encode(&text, &pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}) // a Buffer never fails
		}
	}
	return text.Bytes()
}
