package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// licenses is the file in dist that collects the licenses of all modules linked into the programs. Most
// licenses require that a copy accompany each binary.
const licenses = "THIRD-PARTY-LICENSES"

var licenseFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)`)

func (r release) writeLicenses(platforms []platform) error {
	modules := map[string]string{} // "path version": directory
	for _, p := range platforms {
		cmd := exec.Command("go", "list", "-deps", "-f",
			"{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}}\t{{.Dir}}{{end}}{{end}}", "./cmd/...")
		cmd.Dir = r.root
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+p.os, "GOARCH="+p.arch)
		cmd.Stderr = os.Stderr
		out, err := cmd.Output()
		if err != nil {
			return fmt.Errorf("%s: %w", cmd, err)
		}
		for line := range strings.Lines(string(out)) {
			if module, dir, ok := strings.Cut(strings.TrimSpace(line), "\t"); ok {
				modules[module] = dir
			}
		}
	}
	goroot, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return err
	}
	modules["Go's standard library"] = strings.TrimSpace(string(goroot))

	names := make([]string, 0, len(modules))
	for name := range modules {
		names = append(names, name)
	}
	slices.Sort(names)
	var text bytes.Buffer
	for _, name := range names {
		entries, err := os.ReadDir(modules[name])
		if err != nil {
			return err
		}
		found := false
		for _, e := range entries {
			if e.IsDir() || !licenseFile.MatchString(e.Name()) {
				continue
			}
			license, err := os.ReadFile(filepath.Join(modules[name], e.Name()))
			if err != nil {
				return err
			}
			fmt.Fprintf(&text, "==== %s: %s\n\n%s\n\n", name, e.Name(), bytes.TrimSpace(license))
			found = true
		}
		if !found {
			return fmt.Errorf("%s has no license file in %s", name, modules[name])
		}
	}
	text.WriteString(
		"==== The schema of Kubernetes' objects\n\n" +
			"Derived from k8s.io/api, apimachinery, apiextensions-apiserver and kube-aggregator.\n" +
			"Copyright The Kubernetes Authors. Apache License 2.0, as above for k8s.io/kms.\n",
	)
	return os.WriteFile(filepath.Join(r.dist, licenses), text.Bytes(), 0o644)
}
