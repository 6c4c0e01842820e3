package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"keelson/internal/base/memlimit"
)

// option is the value of a setting, and implements flag.Value. Its set function parses a flag or an environment
// variable, and its file function parses a value from the configuration file.
type option struct {
	set    func(string) error
	text   func() string
	file   func(json.RawMessage) error
	isBool bool
}

func (o option) Set(s string) error { return o.set(s) }

func (o option) String() string {
	if o.text == nil { // the flag package calls this on a zero value
		return ""
	}
	return o.text()
}

// IsBoolFlag tells the flag package that the bare flag means true.
func (o option) IsBoolFlag() bool { return o.isBool }

// The flag package's errors for invalid numbers.
var (
	errParse = errors.New("parse error")
	errRange = errors.New("value out of range")
)

func numberError(err error) error {
	if errors.Is(err, strconv.ErrRange) {
		return errRange
	}
	return errParse
}

// decode returns a function that decodes JSON into p. Its errors name types as encoding/json does.
func decode[T any](p *T) func(json.RawMessage) error {
	return func(raw json.RawMessage) error {
		var v T
		if err := json.Unmarshal(raw, &v); err != nil {
			return err
		}
		*p = v
		return nil
	}
}

// fileText decodes a string from the configuration file. Numbers and booleans are converted to their text.
func fileText(raw json.RawMessage) (string, error) {
	switch raw[0] {
	case '"', '{', '[':
		var s string
		err := json.Unmarshal(raw, &s)
		return s, err
	}
	return string(raw), nil
}

// fromText returns a decoder for the configuration file that passes the value to the flag's setter.
func fromText(set func(string) error) func(json.RawMessage) error {
	return func(raw json.RawMessage) error {
		s, err := fileText(raw)
		if err != nil {
			return err
		}
		return set(s)
	}
}

func text(p *string) option {
	set := func(s string) error { *p = s; return nil }
	return option{set: set, text: func() string { return *p }, file: fromText(set)}
}

// choice returns a string option that accepts only the given words as a flag. A value from the file is checked
// later, by parser.validate.
func choice(p *string, words ...string) option {
	o := text(p)
	take := o.set
	o.set = func(s string) error {
		if !slices.Contains(words, s) {
			return errors.New("invalid value")
		}
		return take(s)
	}
	return o
}

func boolean(p *bool) option {
	return option{
		set: func(s string) error {
			v, err := strconv.ParseBool(s)
			if err != nil {
				return errParse
			}
			*p = v
			return nil
		},
		text:   func() string { return strconv.FormatBool(*p) },
		file:   decode(p),
		isBool: true,
	}
}

func signed[T int | int64](p *T) option {
	return option{
		set: func(s string) error {
			v, err := strconv.ParseInt(s, 0, 64)
			if err != nil {
				return numberError(err)
			}
			*p = T(v)
			return nil
		},
		text: func() string { return strconv.FormatInt(int64(*p), 10) },
		file: decode(p),
	}
}

func unsigned[T uint | uint32 | uint64](p *T, bits int) option {
	return option{
		set: func(s string) error {
			v, err := strconv.ParseUint(s, 0, bits)
			if err != nil {
				return numberError(err)
			}
			*p = T(v)
			return nil
		},
		text: func() string { return strconv.FormatUint(uint64(*p), 10) },
		file: decode(p),
	}
}

// plainUint32 returns a numeric option that reports strconv's errors unchanged, as etcd does for this flag.
func plainUint32(p *uint32) option {
	o := unsigned(p, 32)
	o.set = func(s string) error {
		v, err := strconv.ParseUint(s, 0, 32)
		if err != nil {
			return err
		}
		*p = uint32(v)
		return nil
	}
	return o
}

// duration returns an option that uses Go's duration syntax on the command line and whole nanoseconds in the file.
func duration(p *time.Duration) option {
	return option{
		set: func(s string) error {
			v, err := time.ParseDuration(s)
			if err != nil {
				return errParse
			}
			*p = v
			return nil
		},
		text: func() string { return p.String() },
		file: decode(p),
	}
}

// memorySize returns an option for a memory limit with an optional unit.
func memorySize(p *int64) option {
	set := func(s string) error {
		v, err := memlimit.Parse(s)
		if err != nil {
			return err
		}
		*p = v
		return nil
	}
	text := func() string {
		if *p == 0 {
			return ""
		}
		return strconv.FormatInt(*p, 10)
	}
	return option{set: set, text: text, file: fromText(set)}
}

// urls returns an option for a list of URLs, which is comma-separated both on the command line and in the file.
// An empty value keeps the default.
func urls(p *URLs) option {
	set := func(s string) error {
		if s == "" {
			return nil
		}
		us, err := ParseURLs(strings.Split(s, ","))
		if err != nil {
			return err
		}
		*p = us
		return nil
	}
	return option{set: set, text: func() string { return p.String() }, file: fileURLs(set)}
}

// fileURLs wraps the setter's errors in badURLError, because etcd reports an invalid URL differently from a
// value of the wrong type.
func fileURLs(set func(string) error) func(json.RawMessage) error {
	return func(raw json.RawMessage) error {
		s, err := fileText(raw)
		if err != nil {
			return err
		}
		if err := set(s); err != nil {
			return &badURLError{err}
		}
		return nil
	}
}

type badURLError struct{ cause error }

func (e *badURLError) Error() string { return e.cause.Error() }
func (e *badURLError) Unwrap() error { return e.cause }

// origins returns an option that is either "*" or a list of URLs, which are kept as strings. An empty string is
// invalid as a flag, but means "*" in the file.
func origins(p *[]string) option {
	set := func(s string) error {
		if s == "*" {
			*p = []string{"*"}
			return nil
		}
		us, err := ParseURLs(strings.Split(s, ","))
		if err != nil {
			return err
		}
		*p = us.Strings()
		return nil
	}
	return option{set: set, text: func() string { return strings.Join(*p, ",") }, file: fileURLs(func(s string) error {
		if s == "" {
			s = "*"
		}
		return set(s)
	})}
}

// uniqueWords returns an option for a comma-separated list, which it sorts and deduplicates.
func uniqueWords(p *[]string) option {
	set := func(s string) error {
		*p = nil
		if s == "" {
			return nil
		}
		list := strings.Split(s, ",")
		slices.Sort(list)
		*p = slices.Compact(list)
		return nil
	}
	return option{set: set, text: func() string { return strings.Join(*p, ",") }, file: fromText(set)}
}

// words returns an option for a list, which is comma-separated on the command line and a YAML list in the file.
func words(p *[]string) option {
	return option{
		set: func(s string) error {
			*p = nil
			if s != "" {
				*p = strings.Split(s, ",")
			}
			return nil
		},
		text: func() string { return strings.Join(*p, ",") },
		file: func(raw json.RawMessage) error {
			var list []json.RawMessage
			if raw[0] != '[' {
				return decode(p)(raw)
			}
			if err := json.Unmarshal(raw, &list); err != nil {
				return err
			}
			out := make([]string, 0, len(list))
			for _, item := range list {
				s, err := fileText(item)
				if err != nil {
					return err
				}
				out = append(out, s)
			}
			*p = out
			return nil
		},
	}
}

// uniqueOutputs is like the words function, but sorts and deduplicates a list given on the command line.
func uniqueOutputs(p *[]string) option {
	o := words(p)
	o.set = func(s string) error {
		if s == "" {
			// An empty value does not select the default. It names an output that cannot be opened.
			*p = []string{""}
			return nil
		}
		return uniqueWords(p).set(s)
	}
	return o
}

func gates(p *Gates) option {
	set := func(s string) error {
		next, err := p.with(s)
		if err != nil {
			return err
		}
		*p = next
		return nil
	}
	return option{set: set, text: func() string { return p.String() }, file: fromText(set)}
}

// ignored returns an option that accepts any value, so that scripts written for etcd 0.x and 2.x still work.
func ignored() option {
	return option{
		set:    func(string) error { return nil },
		text:   func() string { return "" },
		file:   func(json.RawMessage) error { return nil },
		isBool: true,
	}
}

// v2Deprecation checks the value and ignores it, like etcd.
func v2Deprecation() option {
	o := ignored()
	o.isBool = false
	o.text = func() string { return "write-only" }
	o.set = func(s string) error {
		for w := range strings.SplitSeq(s, ",") {
			switch w {
			case "not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone":
			default:
				return fmt.Errorf("invalid value %q", w)
			}
		}
		return nil
	}
	return o
}
