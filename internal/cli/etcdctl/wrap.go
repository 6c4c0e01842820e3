package etcdctl

import (
	"io"
	"strings"
	"unicode/utf8"

	"keelson/internal/base/texttable"
)

// wrappingWriter breaks long lines at spaces, because a terminal would break them inside words. It leaves a line
// alone if the line is incomplete, redraws itself, or contains a command that someone may copy.
type wrappingWriter struct {
	out   io.Writer
	width int
}

func (w wrappingWriter) Write(b []byte) (int, error) {
	var wrapped strings.Builder
	for line := range strings.Lines(string(b)) {
		verbatim := !strings.HasSuffix(line, "\n") || strings.Contains(line, "\r") ||
			strings.Contains(line, "etcdctl ") || strings.Contains(line, "etcdutl ")
		if !verbatim && utf8.RuneCountInString(line)-1 > w.width {
			indent := line[:len(line)-len(strings.TrimLeft(line, " "))]
			line = texttable.Wrap(indent, line, w.width)
		}
		wrapped.WriteString(line)
	}
	if _, err := io.WriteString(w.out, wrapped.String()); err != nil {
		return 0, err
	}
	return len(b), nil
}
