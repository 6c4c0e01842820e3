package main

import (
	"archive/zip"
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/validate"
)

// TestSameBytes packages the same files twice, with different modification times and in different directories.
// It checks that the checksums are equal and that sha256sum accepts them.
func TestSameBytes(t *testing.T) {
	var sums [2]string
	for i := range sums {
		r := release{root: "../..", dist: t.TempDir(), version: "0.0.1", etcd: "3.7.1", time: time.Unix(1700000000, 0).UTC()}
		for _, p := range []platform{{"linux", "amd64"}, {"linux", "arm64"}, {"windows", "amd64"}} {
			for _, name := range programs(p) {
				write(t, filepath.Join(r.dist, "programs", p.os+"-"+p.arch, name), i)
			}
		}
		for _, name := range []string{
			"man/etcd.1", "man/etcdctl.1", "man/etcdutl.1", "completions/etcdctl.bash", "completions/etcdctl.zsh",
			"completions/etcdctl.fish", "completions/etcdutl.bash", "completions/etcdutl.zsh", "completions/etcdutl.fish",
		} {
			write(t, filepath.Join(r.dist, name), i)
		}
		if err := r.run(); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(filepath.Join(r.dist, "SHA256SUMS"))
		if err != nil {
			t.Fatal(err)
		}
		sums[i] = string(text)
		if tool, err := exec.LookPath("sha256sum"); err == nil {
			cmd := exec.Command(tool, "--check", "--strict", "SHA256SUMS")
			cmd.Dir = r.dist
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%s failed: %v\n%s", cmd, err, out)
			}
		}
		inArchive(t, filepath.Join(r.dist, "keelson-0.0.1-windows-amd64.zip"))
		validImages(t, filepath.Join(r.dist, "keelson-0.0.1-image.tar"))
	}
	if sums[0] != sums[1] {
		t.Errorf("the checksums of two builds differ; first:\n%ssecond:\n%s", sums[0], sums[1])
	}
}

// TestChart checks that Helm can render the packaged chart, including the files that its templates read.
func TestChart(t *testing.T) {
	helm, err := exec.LookPath("helm")
	if err != nil {
		if os.Getenv("KEELSON_REQUIRE_KUBERNETES") != "" {
			t.Fatal(err)
		}
		t.Skip("helm is not installed; conda-forge has it as kubernetes-helm")
	}
	r := release{root: "../..", dist: t.TempDir(), version: "0.0.1", time: time.Unix(1700000000, 0).UTC()}
	name, err := r.chart()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(helm, "template", filepath.Join(r.dist, name),
		"--set=auth.rbac.create=false,metrics.prometheusRule.enabled=true")
	out, err := cmd.CombinedOutput()
	if err != nil || !bytes.Contains(out, []byte("alert: EtcdNoLeader")) {
		t.Errorf("%s returned %v, want objects that include the alert rules:\n%s", cmd, err, out)
	}
}

// write writes a file with its own name as content and a modification time i days ago.
func write(t *testing.T, name string, i int) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(filepath.Base(name)), 0o644); err != nil {
		t.Fatal(err)
	}
	at := time.Now().Add(-time.Duration(i) * 24 * time.Hour)
	if err := os.Chtimes(name, at, at); err != nil {
		t.Fatal(err)
	}
}

// validImages checks the OCI layout that contains an image for each architecture.
func validImages(t *testing.T, name string) {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "layout")
	unpack(t, f, dir)
	index, err := layout.ImageIndexFromPath(dir)
	if err == nil {
		err = validate.Index(index)
	}
	if err != nil {
		t.Error(err)
	}
}

func unpack(t *testing.T, from io.ReadCloser, dir string) {
	t.Helper()
	defer from.Close()
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("tar", "-xp", "-C", dir)
	cmd.Stdin = from
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s failed: %v\n%s", cmd, err, out)
	}
}

func inArchive(t *testing.T, name string) {
	t.Helper()
	archive, err := zip.OpenReader(name)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	var names []string
	for _, f := range archive.File {
		names = append(names, f.Name)
	}
	for _, want := range []string{
		"bin/etcd.exe", "bin/etcdctl.exe", "bin/etcdutl.exe", "man/etcd.1", "completions/etcdctl.bash",
		"LICENSE", licenses, "README.md", "docs/start/install.md", "packaging/systemd/etcd.env",
		"packaging/helm/etcd/Chart.yaml",
	} {
		if !slices.Contains(names, "keelson-0.0.1-windows-amd64/"+want) {
			t.Errorf("%s lacks %s: %q", filepath.Base(name), want, names)
		}
	}
}
