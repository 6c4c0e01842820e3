package kubetypes

import (
	"bytes"
	"encoding/base64"
	"math"
)

// The major types of CBOR (RFC 8949), and the two tags that Kubernetes writes.
const (
	cborUnsigned = iota
	cborNegative
	cborBytes
	cborText
	cborArray
	cborMap
	cborTag
	cborSimple

	tagBase64        = 22
	tagSelfDescribed = 55799
)

// cbor decodes the subset of CBOR that Kubernetes writes: all lengths are definite, and byte strings
// are text unless they are tagged with tagBase64.
func (d *decoder) cbor(b []byte, depth int) (any, error) {
	if err := checkSize(b); err != nil {
		return nil, err
	}
	in := bytes.NewBuffer(b)
	v, err := d.cborItem(in, depth)
	if err == nil && in.Len() > 0 {
		return nil, errDamaged
	}
	return v, err
}

func (d *decoder) cborItem(in *bytes.Buffer, depth int) (any, error) {
	if err := d.count(depth); err != nil {
		return nil, err
	}
	major, info, n, ok := cborHead(in)
	switch {
	case !ok:
	case major == cborUnsigned && n <= math.MaxInt64:
		return int64(n), nil
	case major == cborNegative && n <= math.MaxInt64:
		return -1 - int64(n), nil
	case major == cborBytes, major == cborText:
		return text(in.Next(int(n))), nil
	case major == cborArray:
		return d.cborItems(in, n, depth+1)
	case major == cborMap:
		return d.cborPairs(in, n, depth+1)
	case major == cborTag && n == tagSelfDescribed:
		return d.cborItem(in, depth+1)
	case major == cborTag && n == tagBase64:
		if major, _, n, ok := cborHead(in); ok && major == cborBytes {
			return base64.StdEncoding.EncodeToString(in.Next(int(n))), nil
		}
	case major == cborSimple:
		return cborSimpleValue(info, n)
	}
	return nil, errDamaged
}

// cborHead reads the head of an item. If the argument n is a length, ok guarantees that at least n
// bytes remain.
func cborHead(in *bytes.Buffer) (major, info byte, n uint64, ok bool) {
	first, err := in.ReadByte()
	major, info = first>>5, first&31
	switch {
	case err != nil, info > 27:
		return 0, 0, 0, false
	case info < 24:
		n = uint64(info)
	default:
		size := 1 << (info - 24)
		if in.Len() < size {
			return 0, 0, 0, false
		}
		for _, b := range in.Next(size) {
			n = n<<8 | uint64(b)
		}
	}
	return major, info, n, major < cborBytes || major > cborMap || n <= uint64(in.Len())
}

func (d *decoder) cborItems(in *bytes.Buffer, n uint64, depth int) ([]any, error) {
	items := []any{}
	for range n {
		v, err := d.cborItem(in, depth)
		if err != nil {
			return nil, err
		}
		items = append(items, v)
	}
	return items, nil
}

func (d *decoder) cborPairs(in *bytes.Buffer, n uint64, depth int) (any, error) {
	items, err := d.cborItems(in, 2*n, depth)
	m := map[string]any{}
	for i := 0; err == nil && i < len(items); i += 2 {
		name, ok := items[i].(string)
		if !ok {
			return nil, errDamaged
		}
		err = set(m, name, items[i+1])
	}
	return m, err
}

func cborSimpleValue(info byte, n uint64) (any, error) {
	switch info {
	case 20, 21:
		return info == 21, nil
	case 22:
		return nil, nil
	case 25:
		return number(float16(uint16(n)))
	case 26:
		return number(float64(math.Float32frombits(uint32(n))))
	case 27:
		return number(math.Float64frombits(n))
	}
	return nil, errDamaged
}

// float16 converts a half-precision number, which has a sign bit, a 5-bit exponent and a 10-bit fraction.
func float16(bits uint16) float64 {
	sign, exponent, fraction := 1-2*float64(bits>>15), int(bits>>10&31), float64(bits&1023)
	switch exponent {
	case 0:
		return sign * math.Ldexp(fraction, -24)
	case 31:
		return math.NaN()
	}
	return sign * math.Ldexp(1024+fraction, exponent-25)
}
