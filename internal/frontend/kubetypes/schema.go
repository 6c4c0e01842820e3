package kubetypes

import (
	_ "embed"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
)

// schemaText has a line for each message, followed by an indented line for each of its fields:
//
//	NAME [APIVERSION KIND]
//		NUMBER JSONNAME [*|[]|map:]TYPE [omitempty|inline]
//
// TYPE is bool, int, float, string, bytes, the name of a message, or PACKAGE:NAME for a type with
// a JSON form of its own.
//
//go:embed kubernetes.schema
var schemaText string

type schema struct {
	kinds    map[[2]string]string // name of the message, by API version and kind
	messages map[string][]field
}

type field struct {
	number    protowire.Number
	name      string
	shape     string // pointer, list, dictionary, or "" for one value
	typ       string
	omitEmpty bool
	inline    bool // the field's own fields belong to the enclosing message
}

const (
	pointer    = "*"
	list       = "[]"
	dictionary = "map:"
)

var loadSchema = sync.OnceValue(func() schema {
	s := schema{kinds: map[[2]string]string{}, messages: map[string][]field{}}
	message := ""
	for line := range strings.Lines(schemaText) {
		words := strings.Fields(line)
		switch line[0] {
		case '#':
		case '\t':
			s.messages[message] = append(s.messages[message], parseField(words))
		default:
			message = words[0]
			if len(words) == 3 {
				s.kinds[[2]string(words[1:])] = message
			}
		}
	}
	return s
})

func parseField(words []string) field {
	number, _ := strconv.Atoi(words[0]) // the file is generated
	option := words[len(words)-1]
	f := field{
		number:    protowire.Number(number),
		name:      words[1],
		typ:       words[2],
		omitEmpty: option == "omitempty",
		inline:    option == "inline",
	}
	for _, shape := range []string{pointer, list, dictionary} {
		if typ, ok := strings.CutPrefix(words[2], shape); ok {
			f.shape, f.typ = shape, typ
		}
	}
	return f
}
