package replica

import (
	"fmt"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// TestHardStateIsSynced checks that a change of the term or the vote is durable when the log writer returns,
// with or without entries. A new commit index alone may wait.
func TestHardStateIsSynced(t *testing.T) {
	type state struct{ term, vote, commit uint64 }
	message := func(s state) *pb.Message {
		return &pb.Message{Term: proto.Uint64(s.term), Vote: proto.Uint64(s.vote), Commit: proto.Uint64(s.commit)}
	}
	for _, c := range []struct {
		name        string
		first, then []state
		synced      bool // whether the last write is synced
	}{
		{"a vote in a known term", []state{{5, 0, 0}}, []state{{5, 2, 0}}, true},
		{"another term without a vote", []state{{5, 2, 0}}, []state{{6, 0, 0}}, true},
		{"another term with the same vote", []state{{5, 2, 0}}, []state{{6, 2, 0}}, true},
		{"a vote and then a commit index in one batch", []state{{5, 0, 0}}, []state{{5, 2, 0}, {5, 2, 1}}, true},
		{"a commit index and then a vote in one batch", []state{{5, 0, 0}}, []state{{5, 0, 1}, {5, 2, 1}}, true},
		{"a vote behind a commit index that waits", []state{{5, 0, 0}, {5, 0, 1}}, []state{{5, 2, 1}}, true},
		{"a commit index alone", []state{{5, 2, 0}}, []state{{5, 2, 1}}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			log := &memLog{}
			w := logWriter{log: log, storage: newStorage(&Config{Log: log, CacheBytes: 1 << 20})}
			for _, s := range c.first {
				must(t, w.store([]*pb.Message{message(s)}, false))
			}
			var batch []*pb.Message
			for _, s := range c.then {
				batch = append(batch, message(s))
			}
			must(t, w.store(batch, false))
			last := c.then[len(c.then)-1]
			if got := (state{log.synced.GetTerm(), log.synced.GetVote(), log.synced.GetCommit()}); (got == last) != c.synced {
				t.Errorf("synced state = %+v, last stored = %+v; want them equal: %v", got, last, c.synced)
			}
		})
	}
}

// TestVoteInKnownTerm has a member reject a candidate and then vote for another one in the same
// term. The vote must be on disk before the response is sent.
func TestVoteInKnownTerm(t *testing.T) {
	granted := make(chan *pb.Message, 16)
	n := newNode(t, 1, func(ms []*pb.Message) {
		for _, m := range ms { // newNode compares the messages with what is on disk
			if m.GetType() == pb.MsgVoteResp {
				granted <- m
			}
		}
	}, func(c *Config) { c.Bootstrap = []Peer{{ID: 1}, {ID: 2}, {ID: 3}} })
	n.Start()
	for _, c := range []struct {
		from, index uint64
		rejected    bool
	}{{3, 0, true}, {2, 100, false}, {3, 100, true}} {
		n.Receive(&pb.Message{Type: pb.MsgVote.Enum(), From: proto.Uint64(c.from), To: proto.Uint64(1), Term: proto.Uint64(5),
			Index: proto.Uint64(c.index), LogTerm: proto.Uint64(min(c.index, 4))})
		m := await(t, granted, fmt.Sprint("the response to ", c.from))
		if m.GetTo() != c.from || m.GetReject() != c.rejected {
			t.Fatalf("case %+v: response = %v, want the recipient and rejection of the case", c, m)
		}
	}
}

func TestCacheKeepsFewAppliedEntries(t *testing.T) {
	s := newStorage(&Config{Log: &memLog{}, CacheBytes: 1 << 20})
	add := func() { s.Append([]*pb.Entry{{Index: new(uint64(s.last + 1)), Term: new(uint64(1))}}) }
	for range 3 * maxAppliedEntries {
		add()
	}
	if len(s.cached) != 3*maxAppliedEntries {
		t.Fatalf("%d entries are cached of %d that are not applied", len(s.cached), s.last)
	}
	s.setApplied(applied{index: 2 * maxAppliedEntries})
	add()
	if kept := 2*maxAppliedEntries + 1 - s.cached[0].GetIndex(); kept != maxAppliedEntries/2 {
		t.Errorf("%d applied entries are cached, want %d", kept, maxAppliedEntries/2)
	}
}

// TestShrinkCache checks that only applied entries leave the cache, and that they can still be read.
func TestShrinkCache(t *testing.T) {
	log := &memLog{}
	s := newStorage(&Config{Log: log, CacheBytes: 1 << 20})
	s.Shrink()
	var ents []*pb.Entry
	for i := range uint64(10) {
		ents = append(ents, &pb.Entry{Index: new(i + 1), Term: new(uint64(1)), Data: make([]byte, 100)})
	}
	must(t, log.Append(nil, ents, true))
	s.Append(ents)
	for _, c := range []struct {
		applied base.Index
		want    int
	}{{0, 10}, {6, 4}, {10, 1}} {
		s.setApplied(applied{index: c.applied, term: 1})
		s.Shrink()
		if len(s.cached) != c.want || s.bytes != 100*c.want {
			t.Errorf("with %d applied, the cache has %d entries of %d bytes, want %d entries of 100 bytes each",
				c.applied, len(s.cached), s.bytes, c.want)
		}
		for next := uint64(1); next <= 10; {
			got, err := s.Entries(next, 11, 1<<20)
			if err != nil || len(got) == 0 || got[0].GetIndex() != next {
				t.Fatalf("with %d applied, Entries(%d) = %v, %v, want entries from there", c.applied, next, got, err)
			}
			next += uint64(len(got))
		}
	}
}
