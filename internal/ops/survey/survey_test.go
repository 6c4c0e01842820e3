package survey

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/state/membership"
)

type transport func(*http.Request) (*http.Response, error)

func (f transport) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func responds(status int, body []byte) transport {
	return func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: status, Body: io.NopCloser(bytes.NewReader(body))}, nil
	}
}

func reports(id uint64, version string) transport {
	body, _ := proto.Marshal(&keelsonv1.MemberReport{MemberId: id, Version: version}) // The message is valid.
	return responds(http.StatusOK, body)
}

func fails(op string, err error) transport {
	return func(*http.Request) (*http.Response, error) { return nil, &net.OpError{Op: op, Err: err} }
}

func hangs(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

// newSurveyor returns the Surveyor of member 1, whose only peer is member 2 at the hosts a and b.
func newSurveyor(t *testing.T, connected bool, peers transport) *Surveyor {
	life := lifecycle.New(clock.Real{})
	t.Cleanup(life.Stop)
	return New(Config{
		MemberID: 1, ClusterID: 7, Peers: peers, Clock: clock.Real{}, Life: life,
		Members: func() []membership.Member {
			return []membership.Member{{ID: 1}, {ID: 2, PeerURLs: []string{"http://a", "http://b"}}}
		},
		Report:    func(context.Context) *keelsonv1.MemberReport { return &keelsonv1.MemberReport{MemberId: 1} },
		Connected: func(base.MemberID) bool { return connected },
	})
}

func TestReach(t *testing.T) {
	secondURL := func(r *http.Request) (*http.Response, error) {
		if r.URL.Host == "a" {
			return hangs(r)
		}
		return reports(2, "")(r)
	}
	for _, c := range []struct {
		name         string
		peer         transport
		want         string
		etcd, report bool
	}{
		{name: "a report", peer: reports(2, ""), want: "RESPONDED", report: true},
		{name: "only the second URL works", peer: secondURL, want: "RESPONDED", report: true},
		{name: "etcd", peer: responds(http.StatusNotFound, nil), want: "RESPONDED", etcd: true},
		{name: "another member", peer: reports(3, ""), want: "STRANGER"},
		{name: "another cluster", peer: responds(http.StatusPreconditionFailed, nil), want: "STRANGER"},
		{name: "a binary error", peer: responds(http.StatusUnauthorized, []byte("\xff")), want: "FAILED"},
		{name: "garbage", peer: responds(http.StatusOK, []byte("\xff")), want: "FAILED"},
		{name: "a huge report", peer: reports(2, strings.Repeat("x", maxReportBytes)), want: "FAILED"},
		{name: "silence", peer: hangs, want: "TIMED_OUT"},
		{name: "a closed port", peer: fails("dial", os.NewSyscallError("connect", syscall.ECONNREFUSED)), want: "REFUSED"},
		{name: "a closed port on Windows", peer: fails("dial", wsaConnRefused), want: "REFUSED"},
		{name: "no address", peer: fails("dial", &net.DNSError{}), want: "UNRESOLVED"},
		{name: "our certificate", peer: fails("remote error", errors.New("tls: bad certificate")), want: "TLS_FAILED"},
		{name: "its certificate", peer: fails("read", &tls.CertificateVerificationError{}), want: "TLS_FAILED"},
		{name: "a broken connection", peer: fails("read", io.EOF), want: "FAILED"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, err := newSurveyor(t, true, c.peer).Survey(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				m := s.GetMembers()[1]
				if m.GetReach().String() != c.want || m.GetEtcd() != c.etcd || (m.GetReport() != nil) != c.report {
					t.Errorf("got %v, want reach %s, etcd %v and report %v", m, c.want, c.etcd, c.report)
				}
				if _, err := Encode(s); err != nil {
					t.Errorf("Encode: got %v, want no error", err)
				}
			})
		})
	}
}

func TestSilentMemberIsAwaitedOnceForAllCallers(t *testing.T) {
	for connected, want := range map[bool]time.Duration{true: connectedTimeout, false: disconnectedTimeout} {
		synctest.Test(t, func(t *testing.T) {
			var requests atomic.Int32
			s := newSurveyor(t, connected, func(r *http.Request) (*http.Response, error) {
				requests.Add(1)
				return hangs(r)
			})
			start := time.Now()
			impatient, cancel := context.WithCancel(t.Context())
			cancel()
			if _, err := s.Survey(impatient); err == nil {
				t.Error("a canceled caller got no error, want one")
			}
			var wg sync.WaitGroup
			for range 5 {
				wg.Go(func() {
					got, err := s.Survey(t.Context())
					if err != nil || got.GetMembers()[1].GetReach() != keelsonv1.SurveyedMember_TIMED_OUT {
						t.Errorf("got %v, %v, want a member that timed out", got, err)
					}
				})
			}
			wg.Wait()
			if took := time.Since(start); took != want || requests.Load() != 2 {
				t.Errorf("connected=%v: got %d requests in %v, want 2 in %v", connected, requests.Load(), took, want)
			}
		})
	}
}

func TestSurveyIsReusedBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int32
		s := newSurveyor(t, true, func(r *http.Request) (*http.Response, error) {
			requests.Add(1)
			return reports(2, "")(r)
		})
		for _, step := range []struct {
			after time.Duration
			want  int32
		}{{0, 2}, {reuseTime - 1, 2}, {1, 4}} {
			<-time.After(step.after)
			got, err := s.Survey(t.Context())
			synctest.Wait()
			if err != nil || len(got.GetMembers()) != 2 || requests.Load() != step.want {
				t.Fatalf("got %v, %v after %d requests, want 2 members after %d", got, err, requests.Load(), step.want)
			}
			got.Members = nil // The next caller must not see this.
		}
	})
}
