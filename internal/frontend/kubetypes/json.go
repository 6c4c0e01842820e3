package kubetypes

import (
	"bytes"
	"encoding/json"
	"math"
)

// isJSONObject reports whether b is JSON with an API version and a kind.
func isJSONObject(b []byte) bool {
	var head struct{ APIVersion, Kind string }
	return json.Unmarshal(b, &head) == nil && head.APIVersion != "" && head.Kind != ""
}

// json decodes a JSON document.
func (d *decoder) json(b []byte, depth int) (any, error) {
	if err := checkSize(b); err != nil {
		return nil, err
	}
	if !json.Valid(b) {
		return nil, errDamaged
	}
	in := json.NewDecoder(bytes.NewReader(b))
	in.UseNumber()
	return d.jsonValue(in, depth)
}

// jsonValue reads token by token, so that it can stop at a limit before allocating the memory.
func (d *decoder) jsonValue(in *json.Decoder, depth int) (any, error) {
	if err := d.count(depth); err != nil {
		return nil, err
	}
	token, err := in.Token()
	switch token {
	case json.Delim('['):
		items := []any{}
		for in.More() {
			v, err := d.jsonValue(in, depth+1)
			if err != nil {
				return nil, err
			}
			items = append(items, v)
		}
		_, err = in.Token()
		return items, err
	case json.Delim('{'):
		m := map[string]any{}
		for in.More() {
			name, err := in.Token()
			if err != nil {
				return nil, err
			}
			v, err := d.jsonValue(in, depth+1)
			if err != nil {
				return nil, err
			}
			if err := set(m, name.(string), v); err != nil {
				return nil, err
			}
		}
		_, err = in.Token()
		return m, err
	}
	if n, ok := token.(json.Number); ok {
		if i, err := n.Int64(); err == nil {
			return i, nil
		}
		f, _ := n.Float64() // infinite if it is out of range
		return number(f)
	}
	return token, err
}

// number returns f as an int64 if it is a whole number, which is how kubectl prints it. It rejects
// values that JSON cannot represent.
func number(f float64) (any, error) {
	switch {
	case math.IsNaN(f) || math.IsInf(f, 0):
		return nil, errDamaged
	case f == math.Trunc(f) && math.Abs(f) < 1<<63:
		return int64(f), nil
	}
	return f, nil
}
