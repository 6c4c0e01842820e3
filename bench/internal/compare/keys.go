package compare

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"keelson/bench/internal/lean"
)

const keyPrefix = "/registry/bench/"

// keyStages returns one put stage per value size. The first is followed by a stage with the other
// single-key workloads.
func keyStages(o *options) []stage {
	var all []stage
	for i, size := range o.sizes() {
		keys := pick(size > 4096, 2000, 10_000)
		st := stage{
			name: fmt.Sprintf("put-%d", size),
			fill: func(ctx context.Context, s *system) error {
				_, err := s.fill(ctx, keyPrefix, keys, size)
				return err
			},
		}
		for _, n := range o.counts() {
			w := putWork(fmt.Sprintf("%d-clients", n), n, keys, size)
			if size == 256 && n == 1000 {
				w.goals = []goal{{of: cpu, bound: 1. / 4}, {of: rate, bound: 2.5}, {of: p99, bound: 1. / 2}}
			}
			if size == 256 && n == 1 {
				w.goals = []goal{{of: cpu, bound: 1. / 2}, {of: p50, bound: 0.7}}
			}
			st.works = append(st.works, w)
		}
		all = append(all, st)
		if i == 0 {
			all = append(all, singleKeys(o, keys, size))
		}
	}
	return all
}

// singleKeys returns the stage with the get, compare-and-swap and mixed get/put workloads.
func singleKeys(o *options, keys, size int) stage {
	st := stage{name: "keys", fill: func(ctx context.Context, s *system) error {
		_, err := s.fill(ctx, keyPrefix, keys, size)
		return err
	}}
	for _, n := range o.counts() {
		for _, serializable := range []bool{false, true} {
			w := getWork(
				fmt.Sprintf("get-%s-%d-clients", pick(serializable, "serializable", "linearizable"), n),
				n,
				keys,
				serializable,
			)
			if n > 1 {
				w.goals = []goal{{of: cpu, bound: 1. / 5}, {of: rate, bound: 2}}
			}
			st.works = append(st.works, w)
		}
	}
	for _, n := range o.counts() {
		if n == 1 {
			continue
		}
		w := swapWork(fmt.Sprintf("swap-%d-clients", n), n, size)
		w.goals = []goal{{of: cpu, bound: 1. / 4}}
		st.works = append(st.works, w)
	}
	n := pick(o.clients > 0, o.clients, 64)
	st.works = append(st.works, mixWork(fmt.Sprintf("mixed-80-20-%d-clients", n), n, keys, size))
	return st
}

// closed returns a load with the common options.
func (s *system) closed(clients int) *lean.Closed {
	return &lean.Closed{Addrs: s.addrs(), Conns: s.o.conns, Clients: clients, WarmUp: s.o.warmUp(), Length: s.o.duration}
}

// nextPut returns a function for lean.Closed.Next that puts random keys.
func (s *system) nextPut(keys, size int) func(client int, b []byte) (lean.Method, int, []byte, bool) {
	return func(_ int, b []byte) (lean.Method, int, []byte, bool) {
		var key [keyBytes]byte
		return putMethod, 0, appendPut(b, appendKey(key[:0], keyPrefix, rand.IntN(keys)), s.values.random(size), 0), true
	}
}

func putWork(name string, clients, keys, size int) work {
	return work{name: name, run: func(ctx context.Context, s *system) (turn, error) {
		l := s.closed(clients)
		l.Next, l.Check = s.nextPut(keys, size), checkHeader
		return s.loaded(ctx, l)
	}}
}

func getWork(name string, clients, keys int, serializable bool) work {
	return work{name: name, run: func(ctx context.Context, s *system) (turn, error) {
		l := s.closed(clients)
		l.Next = func(_ int, b []byte) (lean.Method, int, []byte, bool) {
			var buf [keyBytes]byte
			key := appendKey(buf[:0], keyPrefix, rand.IntN(keys))
			b = appendBytes(b, 1, key)
			if serializable {
				b = appendInt(b, 7, 1)
			}
			return rangeMethod, 0, b, true
		}
		l.Check = checkCount(1)
		return s.loaded(ctx, l)
	}}
}

// swapWork returns a compare-and-swap workload. Each client puts its own key, provided that the key's version
// is still the version from the client's last put.
func swapWork(name string, clients, size int) work {
	return work{name: name, run: func(ctx context.Context, s *system) (turn, error) {
		s.turns++
		under := fmt.Sprintf("/swap/%d/", s.turns)
		versions := make([]int64, clients)
		l := s.closed(clients)
		l.Next = func(client int, b []byte) (lean.Method, int, []byte, bool) {
			var key [keyBytes]byte
			b = appendSwap(b, appendKey(key[:0], under, client), s.values.random(size), versions[client])
			versions[client]++
			return txnMethod, 0, b, true
		}
		l.Check = checkSwapped
		return s.loaded(ctx, l)
	}}
}

// mixWork returns a workload with 80 % linearizable gets and 20 % puts.
func mixWork(name string, clients, keys, size int) work {
	return work{name: name, run: func(ctx context.Context, s *system) (turn, error) {
		l := s.closed(clients)
		put := s.nextPut(keys, size)
		l.Next = func(client int, b []byte) (lean.Method, int, []byte, bool) {
			if rand.IntN(100) < 20 {
				m, _, b, ok := put(client, b)
				return m, 1, b, ok
			}
			var key [keyBytes]byte
			return rangeMethod, 0, appendBytes(b, 1, appendKey(key[:0], keyPrefix, rand.IntN(keys))), true
		}
		get := checkCount(1)
		l.Check = func(client, kind int, b []byte) error {
			if kind == 1 {
				return checkHeader(client, kind, b)
			}
			return get(client, kind, b)
		}
		return s.loaded(ctx, l)
	}}
}

// checkHeader checks that a response has a header with a revision.
func checkHeader(_, _ int, b []byte) error {
	found := false
	err := fields(b, func(field int, _ uint64, header []byte) error {
		if field != 1 {
			return nil
		}
		return fields(header, func(field int, v uint64, _ []byte) error {
			found = found || field == 3 && v > 0
			return nil
		})
	})
	if err == nil && !found {
		err = errors.New("no revision in the response")
	}
	return err
}

// checkCount checks that a RangeResponse has the given number of kvs (field 2).
func checkCount(want int) func(client, kind int, b []byte) error {
	return func(_, _ int, b []byte) error {
		got := 0
		err := fields(b, func(field int, _ uint64, _ []byte) error {
			if field == 2 {
				got++
			}
			return nil
		})
		if err == nil && got != want {
			err = fmt.Errorf("%d keys in the response, want %d", got, want)
		}
		return err
	}
}

// checkSwapped checks that a TxnResponse has succeeded (field 2).
func checkSwapped(_, _ int, b []byte) error {
	succeeded := false
	err := fields(b, func(field int, v uint64, _ []byte) error {
		succeeded = succeeded || field == 2 && v == 1
		return nil
	})
	if err == nil && !succeeded {
		err = errors.New("the key does not have the version that was put")
	}
	return err
}
