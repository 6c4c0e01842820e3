package peerapi

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"go.uber.org/zap"

	"keelson/internal/base"
)

func TestRenewLeases(t *testing.T) {
	c, url := serve(t, NewHandler(recordedMember{}, nil, zap.NewNop()))
	got, err := c.RenewLeases(t.Context(), url, []base.LeaseID{7, 8, -9, 7})
	want := []int64{600, RenewalNotFound, RenewalPending, 600}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("RenewLeases = %v, %v; want %v", got, err, want)
	}
	for n, valid := range map[int]bool{0: false, MaxRenewals: true, MaxRenewals + 1: false} {
		_, err := c.RenewLeases(t.Context(), url, make([]base.LeaseID, n))
		if (err == nil) != valid || errors.Is(err, ErrNoBatches) {
			t.Errorf("RenewLeases of %d leases: error %v, want it accepted = %v", n, err, valid)
		}
	}
	c, url = serve(t, http.NotFoundHandler())
	if _, err := c.RenewLeases(t.Context(), url, []base.LeaseID{7}); !errors.Is(err, ErrNoBatches) {
		t.Errorf("RenewLeases at a member without the path: error %v, want ErrNoBatches", err)
	}
}

// FuzzRenewals checks that the handler rejects a request or returns a valid response of the same
// length, and that the client only accepts responses that it would encode in the same way.
func FuzzRenewals(f *testing.F) {
	f.Add(encodeNumbers([]int64{7, 0, -1, -9}))
	f.Add(encodeNumbers([]int64{1 << 62}))
	f.Add(make([]byte, (MaxRenewals+1)*numberBytes))
	f.Add([]byte("1234567"))
	h := NewHandler(recordedMember{}, nil, zap.NewNop())
	f.Fuzz(func(t *testing.T, b []byte) {
		n := len(b) / numberBytes
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, pathRenewals, bytes.NewReader(b)))
		valid := n > 0 && n <= MaxRenewals && len(b)%numberBytes == 0
		if (w.Code == http.StatusOK) != valid {
			t.Fatalf("status for a request of %d bytes = %d, want success = %v", len(b), w.Code, valid)
		}
		if _, err := decodeRenewals(w.Body.Bytes(), n); valid && err != nil {
			t.Fatalf("decoding the response to %x: %v", b, err)
		}
		ttls, err := decodeRenewals(b, n)
		if err == nil && (!bytes.Equal(encodeNumbers(ttls), b) || slices.Min(ttls) < RenewalPending) {
			t.Fatalf("response %x was accepted as %v, want an error", b, ttls)
		}
	})
}
