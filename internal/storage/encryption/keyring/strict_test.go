package keyring_test

import (
	"bytes"
	"encoding/json"
	"hash/crc32"
	"strings"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption/keyring"
)

func (s *harness) entries() []keyring.Entry {
	s.t.Helper()
	entries, err := keyring.Describe(s.disk, memberDir)
	s.must(err)
	return entries
}

// forge writes a keyring with correct checksums, which takes no key.
func (s *harness) forge(entries ...keyring.Entry) {
	s.t.Helper()
	var text bytes.Buffer
	for _, e := range entries {
		line, err := json.Marshal(e)
		s.must(err)
		e.Sum = crc32.Checksum(line, crc32.MakeTable(crc32.Castagnoli))
		s.must(json.NewEncoder(&text).Encode(e))
	}
	s.must(vfs.WriteFile(s.disk, memberDir+"/keyring", text.Bytes()))
}

// TestStrictKeyringCannotBeEdited checks that no edit of a strict keyring gives access to its data keys while
// plaintext or foreign files are accepted.
func TestStrictKeyringCannotBeEdited(t *testing.T) {
	const spec = "file:" + keyFile
	converted := func() (s *harness, before, after []keyring.Entry) {
		s = newHarness(t)
		s.hasData = true
		s.setKeys("a")
		r := s.start(spec)
		before = s.entries()
		s.must(r.MakeStrict(t.Context()))
		return s, before, s.entries()
	}
	s, before, own := converted()
	_, _, foreign := converted()
	cleared := own[1]
	cleared.Strict = false
	for name, entries := range map[string][]keyring.Entry{
		"the field is cleared":      {cleared},
		"a line from before":        {before[0], own[1]},
		"a line of another keyring": {own[0], foreign[1]},
	} {
		s.forge(entries...)
		if got := s.failure(spec); !strings.Contains(got, "the keyring was edited") {
			t.Errorf("%s: error = %q, want it to say that the keyring was edited", name, got)
		}
	}
	for _, e := range own {
		s.forge(e)
		if !s.start(spec).Keys().Strict() {
			t.Errorf("with only the line of data key %d, plaintext is accepted", e.Number)
		}
	}
}

// TestStrictUntilPlain checks that a keyring stays strict when its keys change, and that "plain" ends that
// before any plaintext is written.
func TestStrictUntilPlain(t *testing.T) {
	const spec = "file:" + keyFile
	s := newHarness(t)
	s.setKeys("a")
	s.start(spec)
	s.setKeys("b", "a")
	s.must(s.start(spec).Rotate(t.Context()))
	if !s.start("strict," + spec).Keys().Strict() {
		t.Error("plaintext is accepted after both keys were rotated")
	}
	s.disk.SetQuota(s.disk.UsedBytes())
	if keys := s.start("plain," + spec).Keys(); !keys.Enabled() {
		t.Error("new files are plaintext, although the keyring on the full disk is still strict")
	}
	s.disk.SetQuota(0)
	r, err := keyring.Open(t.Context(), s.options("plain,"+spec))
	s.must(err)
	if r.Keys().Enabled() || r.Keys().Strict() || s.start(spec).Keys().Strict() {
		t.Error(`the keyring is still strict after a startup with "plain"`)
	}
}
