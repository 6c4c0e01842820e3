package observability

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
)

func TestSampleCountsFailuresOfTheServer(t *testing.T) {
	m := NewMetrics(prometheus.NewRegistry(), MetricsOptions{})
	end := func(service, name string, code codes.Code) {
		s := m.GRPC.Method("etcdserverpb."+service, name, "")
		s.Handled(code, s.Started())
	}
	end("KV", "Put", codes.Unavailable)
	end("Lease", "LeaseGrant", codes.Unavailable)
	end("KV", "Txn", codes.ResourceExhausted)
	end("KV", "Range", codes.PermissionDenied)
	end("Watch", "Watch", codes.Unavailable)
	s := m.Sample()
	got := [3]float64{s.Unavailable, s.DeadlineExceeded, s.ResourceExhausted}
	if want := [3]float64{2, 0, 1}; got != want {
		t.Errorf("unavailable, timed-out and exhausted requests = %v, want %v", got, want)
	}
}
