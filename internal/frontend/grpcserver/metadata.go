package grpcserver

import (
	"encoding/base64"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// binarySuffix marks metadata keys with binary values. They are encoded in base64.
const binarySuffix = "-bin"

// decodeValue decodes the value of a header field. Binary values may have padding.
func decodeValue(name, value string) (string, error) {
	if !strings.HasSuffix(name, binarySuffix) {
		return value, nil
	}
	encoding := base64.RawStdEncoding
	if len(value)%4 == 0 {
		encoding = base64.StdEncoding
	}
	b, err := encoding.DecodeString(value)
	return string(b), err
}

// validBinary reports whether decodeValue accepts a binary value. It does not store the decoded value:
// a few bytes of a header block can refer to many long values in the dynamic table.
func validBinary(value string) bool {
	const step = 1 << 10
	var text, decoded [step]byte
	for len(value) > step {
		if _, err := base64.RawStdEncoding.Decode(decoded[:], text[:copy(text[:], value)]); err != nil {
			return false
		}
		value = value[step:]
	}
	encoding := base64.RawStdEncoding
	if len(value)%4 == 0 {
		encoding = base64.StdEncoding
	}
	_, err := encoding.Decode(decoded[:], text[:copy(text[:], value)])
	return err == nil
}

func encodeValue(name, value string) string {
	if strings.HasSuffix(name, binarySuffix) {
		return base64.RawStdEncoding.EncodeToString([]byte(value))
	}
	return value
}

// reserved reports whether a field name belongs to the protocol rather than to the application's metadata.
func reserved(name string) bool {
	switch name {
	case "content-type", "user-agent", "te", "grpc-message-type", "grpc-encoding",
		"grpc-message", "grpc-status", "grpc-timeout":
		return true
	}
	return strings.HasPrefix(name, ":")
}

// validMetadata checks a handler's metadata, using grpc-go's rules and error messages.
func validMetadata(md metadata.MD) error {
	for name, values := range md {
		if name == "" {
			return status.Error(codes.Internal, "there is an empty key in the header")
		}
		if name[0] == ':' {
			continue
		}
		for _, r := range []byte(name) {
			if (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '.' && r != '-' && r != '_' {
				return status.Errorf(codes.Internal, "header key %q contains illegal characters not in [0-9a-z-_.]", name)
			}
		}
		if strings.HasSuffix(name, binarySuffix) {
			continue
		}
		for _, v := range values {
			if strings.ContainsFunc(v, func(r rune) bool { return r < ' ' || r > '~' }) {
				return status.Errorf(codes.Internal, "header key %q contains value with non-printable ASCII characters", name)
			}
		}
	}
	return nil
}

// parseTimeout parses a grpc-timeout: up to eight digits and a unit.
func parseTimeout(s string) (time.Duration, error) {
	const unitAndEightDigits = 9
	if len(s) < 2 {
		return 0, fmt.Errorf("transport: timeout string is too short: %q", s)
	}
	if len(s) > unitAndEightDigits {
		return 0, fmt.Errorf("transport: timeout string is too long: %q", s)
	}
	var unit time.Duration
	switch s[len(s)-1] {
	case 'H':
		unit = time.Hour
	case 'M':
		unit = time.Minute
	case 'S':
		unit = time.Second
	case 'm':
		unit = time.Millisecond
	case 'u':
		unit = time.Microsecond
	case 'n':
		unit = time.Nanosecond
	default:
		return 0, fmt.Errorf("transport: timeout unit is not recognized: %q", s)
	}
	n, err := strconv.ParseUint(s[:len(s)-1], 10, 64)
	if err != nil {
		return 0, err
	}
	if n > uint64(math.MaxInt64/unit) {
		return math.MaxInt64, nil
	}
	return time.Duration(n) * unit, nil
}

// appendMessage appends a percent-encoded grpc-message. Invalid UTF-8 is replaced.
func appendMessage(out []byte, msg string) []byte {
	const hex = "0123456789ABCDEF"
	for len(msg) > 0 {
		r, size := utf8.DecodeRuneInString(msg)
		if size == 1 && r >= ' ' && r <= '~' && r != '%' {
			out = append(out, byte(r))
		} else {
			var encoded [utf8.UTFMax]byte
			for _, b := range encoded[:utf8.EncodeRune(encoded[:], r)] {
				out = append(out, '%', hex[b>>4], hex[b&15])
			}
		}
		msg = msg[size:]
	}
	return out
}
