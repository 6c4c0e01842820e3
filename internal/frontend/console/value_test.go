package console

import (
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// FuzzShow checks that every value can be shown in every format, without control characters.
func FuzzShow(f *testing.F) {
	for _, value := range []string{
		"", " ", "\xff\x00", "\x1b[2J\u202e", "{\"\u009b\": [\"\xff\"]}",
		"k8s\x00\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x05\x0a\x03\x0a\x01\xff",
		"k8s\x00\x0a\x06\x0a\x01\xff\x12\x01\x1b", "k8s:enc:\xff:v1:", `{"apiVersion":"v1","kind":"\u001b"}`,
	} {
		f.Add([]byte(value))
	}
	isControl := func(r rune) bool { return r != '\n' && r != '\t' && !strconv.IsGraphic(r) }
	f.Fuzz(func(t *testing.T, value []byte) {
		kv := &mvccpb.KeyValue{Key: []byte("/registry/pods/a/b"), Value: value}
		for _, format := range []string{"yaml", "json", "text", "hex"} {
			shown, _ := show(kv, valueOptions{Format: format}) // an error becomes an error page
			text := shown.Text + shown.Note
			if !utf8.ValidString(text) || strings.ContainsFunc(text, isControl) {
				t.Errorf("%q as %s: got %q, want text without control characters", value, format, text)
			}
		}
	})
}
