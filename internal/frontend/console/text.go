package console

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Key is a key or part of a key. In JSON, in URLs and on pages it appears as text in which
// unprintable bytes and backslashes are escaped as \xNN.
type Key string

// MarshalText implements encoding.TextMarshaler.
func (k Key) MarshalText() ([]byte, error) {
	return []byte(escape(string(k), func(r rune) bool { return r != '\\' && strconv.IsPrint(r) })), nil
}

// UnmarshalText implements encoding.TextUnmarshaler. A backslash without xNN stands for itself.
func (k *Key) UnmarshalText(text []byte) error {
	raw := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		if i+3 < len(text) && text[i] == '\\' && text[i+1] == 'x' {
			if b, err := strconv.ParseUint(string(text[i+2:i+4]), 16, 8); err == nil {
				raw = append(raw, byte(b))
				i += 3
				continue
			}
		}
		raw = append(raw, text[i])
	}
	*k = Key(raw)
	return nil
}

// printable makes multi-line text safe to display. It escapes control characters, bidirectional marks
// and invalid UTF-8 as \xNN.
func printable(text string) string {
	return escape(text, func(r rune) bool { return r == '\n' || r == '\t' || strconv.IsGraphic(r) })
}

func escape(text string, keep func(rune) bool) string {
	var b strings.Builder
	for len(text) > 0 {
		r, n := utf8.DecodeRuneInString(text)
		if r != utf8.RuneError && keep(r) {
			b.WriteString(text[:n])
		} else {
			for i := range n {
				fmt.Fprintf(&b, `\x%02x`, text[i])
			}
		}
		text = text[n:]
	}
	return b.String()
}

// maxListedKey is how much of a key is sent in lists of events and examples.
const maxListedKey = 1024

// listedKey is a key that is truncated to maxListedKey bytes.
type listedKey struct {
	Key Key  `json:"key"`
	Cut bool `json:"cut,omitempty"`
}

func listed(key []byte) listedKey {
	return listedKey{Key(key[:min(len(key), maxListedKey)]), len(key) > maxListedKey}
}

// hexID formats a member or cluster ID as etcdctl does. IDs are sent as strings because JavaScript
// numbers cannot hold 64 bits.
func hexID(id uint64) string { return strconv.FormatUint(id, 16) }
