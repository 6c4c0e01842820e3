package keyring

import (
	"strings"
	"testing"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
)

func TestErrorsDoNotRepeatMisplacedSecrets(t *testing.T) {
	key := "SEKRET" + strings.Repeat("aB+/", 9) + "x"
	o := &Options{
		FS: memfs.NewMem(), Clock: clock.Real{}, RunProgram: RunProgram,
		Getenv: func(string) string { return "" },
	}
	for spec, want := range map[string]string{
		"file:" + key + "=":                 "file:***",
		"file:" + key:                       "file:***",
		"file:2026-01-02-ab:" + key + "=":   "file:***",
		"env:" + key + "=":                  "env:***",
		"env:KEYS=SEKRET":                   "env:***",
		"command:" + key + "=":              "command:***",
		"command:TOKEN=SEKRET get-keys":     "command:***",
		"command:/no/get-keys --pin SEKRET": "command:/no/get-keys ***",
		"command:no-get-keys\tSEKRET":       "command:no-get-keys ***",
		"file:/no/such dir/keys":            "file:/no/such dir/keys",
	} {
		sources, err := ParseSources(spec)
		if err != nil {
			t.Fatalf("ParseSources(%q): %v", spec, err)
		}
		s := sources.list[0]
		_, err = s.look(t.Context(), o)
		got := s.explain(err).Error()
		if err == nil || strings.Contains(got, "SEKRET") || !strings.Contains(got, want+": ") {
			t.Errorf("error for %q = %q, want one that names %q and has no secret", spec, got, want)
		}
	}
}
