package safetext

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func addSeeds(f *testing.F) {
	for _, s := range []string{
		"", "plain é", "\xff", "\x1b[2J\r\n", "\x7f\u009b\u202e\U000e0001", `"\`, "\ufffd", strings.Repeat("€", 200),
		`http://u:p\"@h`, `-----BEGIN PRIVATE KEY-----\`,
	} {
		f.Add(s)
	}
}

func isSafe(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
}

func FuzzEscape(f *testing.F) {
	addSeeds(f)
	f.Fuzz(func(t *testing.T, s string) {
		escaped := Escape(s)
		if !isSafe(escaped) || isSafe(s) && escaped != s {
			t.Errorf("Escape(%q) = %q, want printable text that differs only if it has to", s, escaped)
		}
		key := Key([]byte(s))
		if !isSafe(key) {
			t.Errorf("Key(%q) = %q, want printable text", s, key)
		}
		if key == s || len(s) > maxKeyBytes {
			return
		}
		back, err := strconv.Unquote(key)
		if err != nil || back != s {
			t.Errorf("unquoting Key(%q): got %q, %v, want the key", s, back, err)
		}
	})
}

func FuzzJSON(f *testing.F) {
	addSeeds(f)
	f.Fuzz(func(t *testing.T, s string) {
		s = strings.ToValidUTF8(s, "?")
		encoded, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		text := JSON(string(encoded))
		var back string
		err = json.Unmarshal([]byte(text), &back)
		if err != nil || back != s || !isSafe(text) {
			t.Errorf("JSON(%q) = %q, which decodes to %q, %v; want printable JSON for %q", encoded, text, back, err, s)
		}
		hidden := HideSecrets(text)
		if !json.Valid([]byte(hidden)) {
			t.Errorf("HideSecrets(%q) = %q, want valid JSON", text, hidden)
		}
	})
}

func FuzzMessage(f *testing.F) {
	addSeeds(f)
	f.Fuzz(func(t *testing.T, s string) {
		build := func(s string) proto.Message {
			return &pb.MemberAddResponse{
				Member:  &pb.Member{ID: 1, Name: s},
				Members: []*pb.Member{{PeerURLs: []string{"a", s}}},
			}
		}
		original := build(s)
		got, want := Message(original), build(Escape(s))
		if !proto.Equal(got, want) {
			t.Errorf("Message with %q: got %v, want %v", s, got, want)
		}
		if !proto.Equal(original, build(s)) {
			t.Errorf("Message with %q changed its argument to %v", s, original)
		}
	})
}

func TestHideSecrets(t *testing.T) {
	key := strings.Repeat("aB+/", 10) + "xyz="
	for text, want := range map[string]string{
		"http://ann:p@ss@host:2379/x":         "http://ann:***@host:2379/x",
		"http://host:2379/ann@example.com":    "http://host:2379/ann@example.com",
		"http://host:2379 is ann@example.com": "http://host:2379 is ann@example.com",
		"open 2026-01-02-ab:" + key + ": no":  "open 2026-01-02-ab:***: no",
		"open AGE-SECRET-KEY-1QQPZ: no":       "open AGE-SECRET-KEY-***: no",

		"keelson-signing-key: " + key + "\nage1x": "keelson-signing-key: ***\nage1x",

		"-----BEGIN EC PRIVATE KEY-----\nMHc=\n-----END":  "-----BEGIN EC PRIVATE KEY-----***-----END",
		`-----BEGIN PRIVATE KEY-----\nMH\r\nc=\n-----END`: "-----BEGIN PRIVATE KEY-----***-----END",
	} {
		got := HideSecrets(text)
		if got != want {
			t.Errorf("HideSecrets(%q) = %q, want %q", text, got, want)
		}
	}
}
