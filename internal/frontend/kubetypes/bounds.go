package kubetypes

import (
	"errors"
	"fmt"
	"unicode/utf8"
)

const (
	// MaxValues is the most values that an object may have, counting every field and list element.
	MaxValues = 100_000
	// BytesPerValue is about how much memory the YAML library holds for each value until the document ends.
	BytesPerValue = 2 << 10
)

const (
	maxBytes     = 4 << 20 // the API server takes requests of up to 3 MiB
	maxDepth     = 200
	maxNameBytes = 2048 // sorting names for YAML copies both names in each comparison
	maxYAMLBytes = 16 << 20
)

var (
	errDamaged  = errors.New("the value is damaged")
	errTooLarge = errors.New("the object is too large to show")
)

// decoder holds the counters for one call to Decode.
type decoder struct{ maxValues, values, unknownFields int }

// count records one value at the given depth. It fails if there are too many values or levels.
func (d *decoder) count(depth int) error {
	d.values++
	switch {
	case d.values > d.maxValues:
		return fmt.Errorf("%w: more than %d values", errTooLarge, d.maxValues)
	case depth > maxDepth:
		return fmt.Errorf("%w: more than %d levels", errTooLarge, maxDepth)
	}
	return nil
}

func checkSize(b []byte) error {
	if len(b) > maxBytes {
		return fmt.Errorf("%w: more than %d MiB", errTooLarge, maxBytes>>20)
	}
	return nil
}

// set sets a map entry whose name comes from untrusted input.
func set(m map[string]any, name string, v any) error {
	if len(name) > maxNameBytes {
		return fmt.Errorf("%w: a name of more than %d bytes", errTooLarge, maxNameBytes)
	}
	m[name] = v
	return nil
}

// text converts b to a string, replacing each byte that is not valid UTF-8, as encoding/json does.
func text(b []byte) string {
	if utf8.Valid(b) {
		return string(b)
	}
	return string([]rune(string(b)))
}
