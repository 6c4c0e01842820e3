package sim

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/ops/repair"
	"keelson/internal/ops/scrub"
	"keelson/internal/state/membership"
)

// TestRepairStepsRejected checks that a member stays removed if an operator removes it during its repair. It also
// checks that a repair can promote a learner only if the learner replaces a member.
func TestRepairStepsRejected(t *testing.T) {
	skipIfShort(t)
	for _, replaced := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newScenario(t, plainSeed, 3, false)
			defer s.end()
			s.write(1)
			id := s.down()
			passTime(t.Context(), 10*time.Second)
			s.c.must("a leader", func() bool { return s.c.leader() != nil })
			leader := s.c.leader()
			l := leader.NewRepairLeader()
			c := l.Running
			l.Verify = func(_ *http.Request, id base.MemberID) (membership.Member, error) {
				// Let verification succeed even for a removed member, as if an operator had removed it just after
				// it confirmed the request.
				m, _ := c.Members.Get(id)
				m.PeerURLs = []string{"http://" + address(s.b.place)}
				return m, nil
			}
			ask := func(step, kind string, m membership.Member, want string) {
				t.Helper()
				b, err := json.Marshal(map[string]any{"kind": kind, "member": m, "generation": c.Generation().ID})
				must(t, err)
				s.c.must(step+" to return "+want, func() bool {
					w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, repair.Path+step, bytes.NewReader(b))
					r.Header.Set("X-Etcd-Cluster-ID", c.ClusterID.String())
					l.ServeHTTP(w, r)
					return strings.Contains(http.StatusText(w.Code)+w.Body.String(), want)
				})
			}
			old, _ := c.Members.Get(id)
			ask("promote", scrub.Identity, old, "does not replace a member")
			if replaced {
				ask("replace", scrub.Identity, old, "OK")
				ask("replace", scrub.Identity, old, "OK")
				for _, m := range c.Members.All() {
					if m.IsLearner {
						id = m.ID
					}
				}
				ask("promote", scrub.State, membership.Member{ID: id}, "does not replace a member")
			}
			_, err := leader.Server.Cluster.MemberRemove(t.Context(), &pb.MemberRemoveRequest{ID: uint64(id)})
			must(t, err)
			ask("replace", scrub.Identity, old, "does not add itself again")
			if all := c.Members.All(); len(all) != 2 {
				t.Errorf("members = %v, want two", all)
			}
		})
	}
}
