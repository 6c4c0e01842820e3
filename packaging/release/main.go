// Command release packages the three programs. It writes an archive for each platform, Debian packages and
// container images for Linux, the Helm chart, and checksums of all of them. It is a separate module, so that
// Keelson itself does not depend on its libraries. `make release` builds its inputs and runs it.
//
// Builds are reproducible: every file is stamped with the commit time, SOURCE_DATE_EPOCH, so the same commit
// always produces the same bytes.
package main

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// release is one version of Keelson for all platforms.
type release struct {
	root    string    // the repository
	dist    string    // has programs/OS-ARCH/, man/ and completions/; the packages go here
	version string    // Keelson's version
	etcd    string    // the compatible version of etcd
	time    time.Time // timestamp of every file in every package

	onlyImages bool // skip the archives, the Debian packages and the checksums
}

func main() {
	r := release{}
	flag.StringVar(&r.root, "root", "../..", "the repository")
	flag.StringVar(&r.dist, "dist", "../../dist", "directory that holds the build output and receives the packages")
	flag.StringVar(&r.version, "version", "", "version of Keelson")
	flag.StringVar(&r.etcd, "etcd", "", "compatible version of etcd")
	flag.BoolVar(&r.onlyImages, "only-images", false, "write only the container images")
	flag.Parse()
	seconds, err := strconv.ParseInt(os.Getenv("SOURCE_DATE_EPOCH"), 10, 64)
	if err != nil {
		err = fmt.Errorf("SOURCE_DATE_EPOCH must be the time of the commit, seconds since 1970: %w", err)
	} else {
		r.time = time.Unix(seconds, 0).UTC()
		err = r.run()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// platform is a GOOS and a GOARCH.
type platform struct{ os, arch string }

// run makes the packages of every platform that was built.
func (r release) run() error {
	dirs, err := filepath.Glob(filepath.Join(r.dist, "programs", "*-*"))
	if err != nil {
		return err
	}
	if len(dirs) == 0 {
		return fmt.Errorf("no programs in %s", filepath.Join(r.dist, "programs"))
	}
	var platforms []platform
	for _, dir := range dirs {
		system, arch, _ := strings.Cut(filepath.Base(dir), "-")
		platforms = append(platforms, platform{system, arch})
	}
	if err := r.writeLicenses(platforms); err != nil {
		return err
	}
	if r.onlyImages {
		_, err := r.images(platforms)
		return err
	}
	var made []string
	for _, p := range platforms {
		name, err := r.archive(p)
		if err != nil {
			return fmt.Errorf("archive for %s-%s: %w", p.os, p.arch, err)
		}
		made = append(made, name)
		if p.os != "linux" {
			continue
		}
		if name, err = r.debian(p.arch); err != nil {
			return fmt.Errorf("package for Debian on %s: %w", p.arch, err)
		}
		made = append(made, name)
	}
	chart, err := r.chart()
	if err != nil {
		return fmt.Errorf("chart: %w", err)
	}
	made = append(made, chart)
	images, err := r.images(platforms)
	if err != nil {
		return fmt.Errorf("images: %w", err)
	}
	return r.writeSums(append(made, images...))
}

// writeSums writes the checksums in the format of sha256sum.
func (r release) writeSums(names []string) error {
	slices.Sort(names)
	var sums strings.Builder
	for _, name := range names {
		f, err := os.Open(filepath.Join(r.dist, name))
		if err != nil {
			return err
		}
		digest := sha256.New()
		_, err = io.Copy(digest, f)
		f.Close()
		if err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", digest.Sum(nil), name)
	}
	fmt.Print(sums.String())
	return os.WriteFile(filepath.Join(r.dist, "SHA256SUMS"), []byte(sums.String()), 0o644)
}

// programs returns the file names of the three programs on the given platform.
func programs(p platform) []string {
	names := []string{"etcd", "etcdctl", "etcdutl"}
	if p.os == "windows" {
		for i := range names {
			names[i] += ".exe"
		}
	}
	return names
}
