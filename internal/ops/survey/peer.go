package survey

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"syscall"

	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
)

// ReportPath is where PeerHandler must be served on the peer port. A GET returns an encoded keelson.v1.MemberReport.
const ReportPath = "/keelson/v1/report"

const (
	headerClusterID = "X-Etcd-Cluster-ID"
	// maxReportBytes limits a report, which usually has a few hundred bytes. A member that sends more counts as FAILED.
	maxReportBytes = 256 << 10
	// wsaConnRefused is WSAECONNREFUSED, which Windows returns instead of syscall.ECONNREFUSED.
	wsaConnRefused = syscall.Errno(10061)
)

// PeerHandler returns the handler for ReportPath, which serves only members of this cluster.
func (s *Surveyor) PeerHandler(v *peerapi.Verifier) http.Handler {
	verified := v.Guard(func(w http.ResponseWriter, r *http.Request, _ membership.Member) {
		body, err := proto.Marshal(s.cfg.Report(r.Context()))
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/protobuf")
		_, _ = w.Write(body) // fails only if the other member has disconnected
	})
	// The cluster ID is checked first, so that a member of another cluster learns that it has reached a stranger.
	return v.Hide(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method != http.MethodGet:
			w.Header().Set("Allow", http.MethodGet)
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
		case r.Header.Get(headerClusterID) != s.cfg.ClusterID.String():
			http.Error(w, "cluster ID mismatch", http.StatusPreconditionFailed)
		default:
			verified.ServeHTTP(w, r)
		}
	}))
}

// result is the outcome of asking a member. The fields are those of keelson.v1.SurveyedMember.
type result struct {
	reach   keelsonv1.SurveyedMember_Reach
	failure string
	etcd    bool
	report  *keelsonv1.MemberReport
}

func failed(reach keelsonv1.SurveyedMember_Reach, format string, args ...any) result {
	return result{reach: reach, failure: fmt.Sprintf(format, args...)}
}

// ask tries all of a member's peer URLs at once, because some of them may be unreachable from here. If the member
// responds at none, the result is the failure of the first URL.
func (s *Surveyor) ask(ctx context.Context, m membership.Member) result {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make([]result, len(m.PeerURLs))
	finished := make(chan int, len(m.PeerURLs))
	for i, url := range m.PeerURLs {
		go func() {
			s.cfg.Guard.Run("survey", func() { results[i] = s.askAt(ctx, m.ID, url) })
			finished <- i
		}()
	}
	for range m.PeerURLs {
		i := <-finished
		if results[i].reach == keelsonv1.SurveyedMember_RESPONDED {
			return results[i]
		}
	}
	if len(results) == 0 {
		return failed(keelsonv1.SurveyedMember_FAILED, "the member has no peer URL")
	}
	return results[0]
}

func (s *Surveyor) askAt(ctx context.Context, id base.MemberID, url string) result {
	status, body, err := s.get(ctx, url+ReportPath)
	switch {
	case err != nil && errors.Is(context.Cause(ctx), context.DeadlineExceeded):
		return failed(keelsonv1.SurveyedMember_TIMED_OUT, "%s did not respond in time", url)
	case err != nil:
		return failed(classify(err), "%v", err)
	case status == http.StatusNotFound:
		return result{reach: keelsonv1.SurveyedMember_RESPONDED, etcd: true}
	case status == http.StatusPreconditionFailed:
		return failed(keelsonv1.SurveyedMember_STRANGER, "%s belongs to another cluster or generation", url)
	case status != http.StatusOK:
		return failed(keelsonv1.SurveyedMember_FAILED, "%s returned status %d: %.300s", url, status, bytes.TrimSpace(body))
	case len(body) > maxReportBytes:
		return failed(keelsonv1.SurveyedMember_FAILED, "%s sent a report of more than %d bytes", url, maxReportBytes)
	}
	report := new(keelsonv1.MemberReport)
	if err := proto.Unmarshal(body, report); err != nil {
		return failed(keelsonv1.SurveyedMember_FAILED, "%s sent an invalid report: %v", url, err)
	}
	if other := base.MemberID(report.GetMemberId()); other != id {
		return failed(keelsonv1.SurveyedMember_STRANGER, "%s belongs to member %s", url, other)
	}
	return result{reach: keelsonv1.SurveyedMember_RESPONDED, report: report}
}

// get returns the status of a response and at most maxReportBytes+1 bytes of its body.
func (s *Surveyor) get(ctx context.Context, url string) (status int, body []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set(headerClusterID, s.cfg.ClusterID.String())
	resp, err := s.cfg.Peers.RoundTrip(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(io.LimitReader(resp.Body, maxReportBytes+1))
	return resp.StatusCode, body, err
}

// classify returns the kind of failure of a request that got no response.
func classify(err error) keelsonv1.SurveyedMember_Reach {
	netErr, isNet := errors.AsType[net.Error](err)
	switch {
	case errors.As(err, new(*net.DNSError)):
		return keelsonv1.SurveyedMember_UNRESOLVED
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, wsaConnRefused):
		return keelsonv1.SurveyedMember_REFUSED
	case isOperation(err, "dial") && errors.Is(err, fs.ErrNotExist): // A member removes its Unix socket when it exits.
		return keelsonv1.SurveyedMember_REFUSED
	case isTLSFailure(err):
		return keelsonv1.SurveyedMember_TLS_FAILED
	case isNet && netErr.Timeout():
		return keelsonv1.SurveyedMember_TIMED_OUT
	}
	return keelsonv1.SurveyedMember_FAILED
}

func isTLSFailure(err error) bool {
	return isOperation(err, "remote error") || // This is how crypto/tls reports an alert from the other side.
		errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError)) ||
		errors.As(err, new(x509.UnknownAuthorityError)) || errors.As(err, new(x509.CertificateInvalidError)) ||
		errors.As(err, new(x509.HostnameError))
}

func isOperation(err error, name string) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == name
}

// validText replaces invalid UTF-8, which would make the whole survey impossible to encode.
func validText(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }

func validTexts(texts []string) (valid []string) {
	for _, text := range texts {
		valid = append(valid, validText(text))
	}
	return valid
}
