package jsongateway

import (
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestSlots checks that an object waits only while the slots for its own size class are taken.
func TestSlots(t *testing.T) {
	for name, convert := range map[string]func(m *marshaler, text string) error{
		"request": func(m *marshaler, text string) error {
			return m.NewDecoder(strings.NewReader(`{"name":"` + text + `"}`)).Decode(new(pb.AuthenticateRequest))
		},
		"response": func(m *marshaler, text string) error {
			_, err := m.Marshal(&pb.AuthenticateResponse{Token: text})
			return err
		},
		"response of a stream": func(m *marshaler, text string) error {
			_, err := m.Marshal(map[string]any{"result": &pb.WatchResponse{CancelReason: text}})
			return err
		},
	} {
		for _, size := range []int{largeBytes, hugeBytes} {
			synctest.Test(t, func(t *testing.T) {
				m := newMarshaler(2 * hugeBytes)
				taken := make([]slot, cap(m.slots.large))
				for i := range taken {
					taken[i] = m.slots.take(size)
				}
				var done atomic.Int64
				for _, n := range []int{size, size / 2} {
					go func() {
						if err := convert(m, strings.Repeat("a", n)); err != nil {
							t.Error(err)
						}
						done.Add(int64(n))
					}()
				}
				synctest.Wait()
				if done.Load() != int64(size/2) {
					t.Errorf("%s: %d bytes were converted without a slot for %d", name, done.Load(), size)
				}
				for i := range taken {
					taken[i].release()
				}
				synctest.Wait()
				if done.Load() != int64(size+size/2) || len(m.slots.large)+len(m.slots.huge) != 0 {
					t.Errorf("%s of %d bytes: it still waits, or it has kept its slot", name, size)
				}
			})
		}
	}
}

func TestStalledRequestHoldsNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMarshaler(hugeBytes)
		rest, client := io.Pipe()
		ended := make(chan error)
		go func() {
			begin := strings.NewReader(`{"name":"` + strings.Repeat("a", 2*largeBytes))
			ended <- m.NewDecoder(io.MultiReader(begin, rest)).Decode(new(pb.AuthenticateRequest))
		}()
		synctest.Wait()
		if len(m.slots.large) != 0 {
			t.Error("a request holds a slot while it waits for its client")
		}
		_ = client.Close()
		if err := <-ended; err == nil || len(m.slots.large) != 0 {
			t.Errorf("truncated request: got error %v with %d slots taken, want an error and no slots taken",
				err, len(m.slots.large))
		}
	})
}
