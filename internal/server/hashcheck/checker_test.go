package hashcheck

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
)

// urls holds the responses by URL. Other URLs do not respond.
type urls map[string]error

func (u urls) HashKV(_ context.Context, url string, _ base.ClusterID, rev int64) (peerapi.HashKVReply, error) {
	err, ok := u[url]
	if !ok {
		err = errors.New("no connection")
	}
	return peerapi.HashKVReply{Revision: rev}, err
}

func (urls) Digests(context.Context, string, base.ClusterID) (peerapi.DigestReply, error) {
	return peerapi.DigestReply{}, peerapi.ErrNoDigests
}

// TestAsk checks that all other members are asked, and that each member's URLs are tried in turn until a hash
// arrives.
func TestAsk(t *testing.T) {
	members := membership.NewStore(1)
	for id, urls := range map[base.MemberID][]string{1: {"own"}, 2: {"a", "b", "c"}, 3: {"d"}, 4: nil} {
		members.Apply(raftpb.ConfChangeAddNode, membership.Change{Member: membership.Member{ID: id, PeerURLs: urls}})
	}
	c := New(Config{
		ID: 1, Members: members, Peers: urls{"own": nil, "b": nil, "d": errs.ErrCompacted},
		RequestTimeout: time.Hour, Life: lifecycle.New(clock.Real{}), Logger: zap.NewNop(),
	})
	defer c.cfg.Life.Stop()
	var got []string
	for _, p := range c.ask(t.Context(), 7) {
		got = append(got, fmt.Sprint(p.id, p.reply.Revision, errors.Is(p.err, errs.ErrCompacted), p.err == nil))
	}
	if want := "[2 7 false true 3 7 true false 4 0 false false]"; fmt.Sprint(got) != want {
		t.Errorf("peer results = %v, want %s", got, want)
	}
}

// namedPeers chooses its response based on the first word of the URL.
type namedPeers struct{ urls }

func (namedPeers) HashKV(ctx context.Context, url string, _ base.ClusterID, _ int64) (peerapi.HashKVReply, error) {
	name := strings.Fields(url)[0]
	select {
	case <-time.After(map[string]time.Duration{"slow": time.Minute, "frozen": time.Hour}[name]):
		return map[string]peerapi.HashKVReply{"differs": {Hash: 1}, "compacted": {CompactRevision: 1}}[name], nil
	case <-ctx.Done():
		return peerapi.HashKVReply{}, ctx.Err()
	}
}

// TestConfirm checks the confirmation of the leader's data when member 1 leads and member 2 asks for a 1
// GiB repair.
func TestConfirm(t *testing.T) {
	for others, want := range map[string]string{
		"equal": "true 0s", "differs": "false 0s", "compacted": "false 0s", "equal differs differs": "false 0s",
		"slow": "true 1m0s", "frozen": "false 4m23s", "frozen equal slow": "true 1m0s",
	} {
		synctest.Test(t, func(t *testing.T) {
			members := membership.NewStore(1)
			for i, name := range strings.Fields("equal equal " + others) {
				m := membership.Member{ID: base.MemberID(i + 1), PeerURLs: []string{fmt.Sprint(name, " ", i)}}
				members.Apply(raftpb.ConfChangeAddNode, membership.Change{Member: m})
			}
			c := New(Config{
				ID: 1, Members: members, Peers: namedPeers{},
				RequestTimeout: 7 * time.Second, Life: lifecycle.New(clock.Real{}), Logger: zap.NewNop(),
			})
			defer c.cfg.Life.Stop()
			start := time.Now()
			err := c.confirm(t.Context(), mvcc.KVHash{}, 2, 1<<30)
			if got := fmt.Sprint(err == nil, time.Since(start)); got != want {
				t.Errorf("%s: success and duration of confirm = %s, want %s", others, got, want)
			}
		})
	}
}
