package mvcc

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
)

// Sorting a million keys with bytes.Compare takes most of the time of Open: each comparison has
// two cache misses and compares a prefix that all keys share. sortDigits compares 8 bytes at a
// time, stored next to the position, and looks at the next 8 bytes only for keys that are equal
// so far (a radix sort with a wide digit). For 1M random keys "/registry/pods/namespace-.." on
// two busy cores this takes 0.5 s instead of 1.3 s.

// keyDigit is one record to sort: 8 bytes of its key and its position.
type keyDigit struct {
	digit uint64
	pos   uint32
}

// sortDigits sorts records whose keys are equal in the first depth bytes.
func sortDigits(vs *versions, ds []keyDigit, depth int) {
	if len(ds) <= fewKeys {
		slices.SortFunc(ds, func(a, b keyDigit) int {
			return cmp.Or(bytes.Compare(vs.key(a.pos)[depth:], vs.key(b.pos)[depth:]), cmp.Compare(a.pos, b.pos))
		})
		return
	}
	for i := range ds {
		ds[i].digit = digitAt(vs.key(ds[i].pos), depth)
	}
	slices.SortFunc(ds, func(a, b keyDigit) int {
		if a.digit != b.digit {
			return cmp.Compare(a.digit, b.digit)
		}
		return cmp.Compare(a.pos, b.pos)
	})
	for from := 0; from < len(ds); {
		to := from + 1
		for to < len(ds) && ds[to].digit == ds[from].digit {
			to++
		}
		sortEqualDigit(vs, ds[from:to], depth)
		from = to
	}
}

// fewKeys is the number of keys up to which comparing whole keys is faster.
const fewKeys = 12

// sortEqualDigit continues the sort for keys that all have the same digit at the given depth. Keys that end
// within that digit were padded with zeros and can differ only in length. These keys come first, ordered by
// length, followed by the longer keys.
func sortEqualDigit(vs *versions, ds []keyDigit, depth int) {
	if len(ds) < 2 {
		return
	}
	rest := ds
	ended := func(d keyDigit) int { return min(len(vs.key(d.pos))-depth, digitBytes+1) }
	if slices.ContainsFunc(ds, func(d keyDigit) bool { return ended(d) <= digitBytes }) {
		slices.SortFunc(ds, func(a, b keyDigit) int {
			return cmp.Or(cmp.Compare(ended(a), ended(b)), cmp.Compare(a.pos, b.pos))
		})
		longer, _ := slices.BinarySearchFunc(
			ds,
			digitBytes+1,
			func(d keyDigit, n int) int { return cmp.Compare(ended(d), n) },
		)
		rest = ds[longer:]
	}
	if len(rest) > 1 {
		sortDigits(vs, rest, depth+digitBytes)
	}
}

const digitBytes = 8

// digitAt returns the big-endian number in key[depth:depth+8], padded with zeros.
func digitAt(key []byte, depth int) uint64 {
	key = key[depth:]
	if len(key) >= digitBytes {
		return binary.BigEndian.Uint64(key)
	}
	var padded [digitBytes]byte
	copy(padded[:], key)
	return binary.BigEndian.Uint64(padded[:])
}
