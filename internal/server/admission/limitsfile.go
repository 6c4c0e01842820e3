package admission

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"go.yaml.in/yaml/v3"
)

// maxRules limits the number of rules, because every request searches them.
const maxRules = 1000

// ParseLimits parses a limits file. Errors include the line number.
func ParseLimits(data []byte) (rules []*Rule, err error) {
	var doc yaml.Node
	if err := yaml.Unmarshal(data, &doc); err != nil {
		return nil, err
	}
	if len(doc.Content) == 0 { // such as a file that is being written
		return nil, errors.New("the file is empty: write 'limits: []' for no limits")
	}
	err = eachField(doc.Content[0], func(name string, list *yaml.Node) error {
		if name != "limits" || list.Kind != yaml.SequenceNode && list.Tag != "!!null" || len(list.Content) > maxRules {
			return fmt.Errorf("expected 'limits' with a list of at most %d rules", maxRules)
		}
		for _, n := range list.Content {
			r := &Rule{lane: Normal, use: &use{}}
			switch err := eachField(n, r.set); {
			case err != nil:
				return err
			case r.name == "" || slices.ContainsFunc(rules, func(o *Rule) bool { return o.name == r.name }):
				return &lineError{n.Line, "each rule needs a name of its own"}
			case r.match.text == "":
				return &lineError{n.Line, "each rule needs 'match'; 'match: {}' is for all requests"}
			case r.size > 0 && r.match.prefix == "":
				return &lineError{n.Line, "'size' needs a prefix in 'match'"}
			}
			rules = append(rules, r)
		}
		return nil
	})
	return rules, err
}

type lineError struct {
	line int
	text string
}

func (e *lineError) Error() string { return fmt.Sprintf("line %d: %s", e.line, e.text) }

// eachField calls the set function for each field of a mapping, and adds the line number to any error.
func eachField(n *yaml.Node, set func(name string, value *yaml.Node) error) error {
	if n.Kind != yaml.MappingNode {
		return &lineError{n.Line, "expected fields of the form 'name: value'"}
	}
	seen := map[string]bool{}
	for pair := range slices.Chunk(n.Content, 2) {
		name, value := pair[0], pair[1]
		if seen[name.Value] {
			return &lineError{name.Line, name.Value + ": given twice"}
		}
		seen[name.Value] = true
		if value.Alias != nil {
			value = value.Alias
		}
		var placed *lineError
		if err := set(name.Value, value); errors.As(err, &placed) {
			return err
		} else if err != nil {
			return &lineError{name.Line, name.Value + ": " + err.Error()}
		}
	}
	return nil
}

func (r *Rule) set(name string, n *yaml.Node) (err error) {
	number := func(s string) (uint64, error) { return strconv.ParseUint(s, 10, 64) }
	switch name {
	case "name":
		r.name = n.Value
	case "match":
		err = eachField(n, r.match.set)
		if r.match.text == "" {
			r.match.text = "all"
		}
	case "requests":
		r.requests, err = amount(n.Value, number, "500", "/s")
	case "written":
		r.written, err = amount(n.Value, humanize.ParseBytes, "5MB", "/s")
	case "watchers":
		r.watchers, err = amount(n.Value, number, "2000", "")
	case "size":
		r.size, err = amount(n.Value, humanize.ParseBytes, "2GB", "")
	case "priority":
		for l := range lanes {
			if l.String() == n.Value {
				r.lane, r.hasLane = l, true
				return nil
			}
		}
		return errors.New("expected vital, normal or bulk")
	default:
		return errors.New("expected name, match, requests, written, watchers, size or priority")
	}
	return err
}

func amount(text string, parse func(string) (uint64, error), example, suffix string) (int64, error) {
	text, ok := strings.CutSuffix(text, suffix)
	n, err := parse(text)
	if !ok || err != nil || n == 0 || n > math.MaxInt64 {
		return 0, fmt.Errorf("expected an amount above 0, such as %s%s", example, suffix)
	}
	return int64(n), nil
}

func (m *match) set(name string, n *yaml.Node) (err error) {
	if n.Value == "" { // an empty value would match everything
		return errors.New("expected one text")
	}
	m.text = strings.TrimSpace(m.text + " " + name + "=" + n.Value)
	switch name {
	case "user":
		m.user, err = pattern(n.Value)
	case "cn":
		m.cn, err = pattern(n.Value)
	case "prefix":
		m.prefix = n.Value
	case "address":
		if one, err := netip.ParseAddr(n.Value); err == nil {
			m.address = netip.PrefixFrom(one, one.BitLen())
		} else if m.address, err = netip.ParsePrefix(n.Value); err != nil {
			return errors.New("expected an address or a network, such as 10.0.7.0/24")
		}
	default:
		return errors.New("expected user, cn, address or prefix")
	}
	return err
}

// pattern compiles a glob in which * matches any text.
func pattern(text string) (*regexp.Regexp, error) {
	return regexp.Compile("(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(text), `\*`, ".*") + "$")
}
