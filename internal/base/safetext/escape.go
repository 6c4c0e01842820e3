package safetext

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// maxKeyBytes is the length at which Key truncates a key.
const maxKeyBytes = 512

// Key formats a key or a name. If it has quotes, backslashes or bytes that are not printable, it is
// quoted as in Go, so different keys look different. A key longer than 512 bytes is truncated and
// ends with "...".
func Key(key []byte) string {
	more := ""
	if len(key) > maxKeyBytes {
		key, more = key[:maxKeyBytes], "..."
	}
	quoted := strconv.Quote(string(key))
	if quoted[1:len(quoted)-1] != string(key) {
		return quoted + more
	}
	return string(key) + more
}

// IsPrintable reports whether s is valid UTF-8 and has only characters that strconv.IsPrint accepts.
func IsPrintable(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) })
}

// Escape replaces invalid UTF-8 and characters that are not printable with Go escape sequences.
// Printable text is returned unchanged, so escaping twice is harmless.
func Escape(s string) string {
	if IsPrintable(s) {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		_, size := utf8.DecodeRuneInString(s)
		char := s[:size]
		s = s[size:]
		if !IsPrintable(char) {
			quoted := strconv.Quote(char)
			char = quoted[1 : len(quoted)-1]
		}
		b.WriteString(char)
	}
	return b.String()
}

// JSON escapes the unprintable characters that JSON allows in a string, such as U+009B, which starts a
// terminal command. The result decodes to the same value as the input.
func JSON(text string) string {
	const del = 0x7f // JSON encoders escape the control characters below it
	unsafe := func(r rune) bool { return r >= del && !strconv.IsPrint(r) }
	if !strings.ContainsFunc(text, unsafe) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if !unsafe(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}
