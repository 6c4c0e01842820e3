package state

import (
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
)

// Machine is the replicated state of one member. Only the apply goroutine may call Apply and the
// other methods that change the state. The documentation of each store says which of its methods may be
// called from any goroutine.
type Machine struct {
	KV      *mvcc.Store
	Leases  *lease.Store
	Members *membership.Store
	Alarms  *alarm.Store
	Auth    *auth.Store
	// Generation is not covered by Sections and Restore, because etcd's database has no place for it.
	Generation GenerationStore

	// Scratch memory that Apply reuses for each entry. It must not be retained after the call.
	now  apply
	eval txn
	res  Result

	readInBatch   int                  // bytes of pairs read for responses in this batch; see readAtOnce
	underPressure func(id uint64) bool // see BeginBatch
}

// Result is the result of one entry.
type Result struct {
	Index base.Index
	ID    uint64    // the request ID that the proposer waits for, or 0
	Kind  wire.Kind // 0 for an empty entry or a configuration change
	Err   error     // an *errs.Error if the request was rejected

	Revision int64 // revision of the key space after the entry, not published yet
	Cost     int64 // for the space quota, in bytes
	Done     Operations

	// These fields hold the response, if it is wanted. The byte slices are valid until the next Publish of
	// the key space.
	PrevKVs   [][]byte // encoded; a put has at most one
	Deleted   int64
	Range     mvcc.RangeResult
	Succeeded bool   // for a Txn
	Responses []byte // encoded responses of a Txn; valid until the next Txn is applied
	// Unread replaces PrevKVs and Responses if the response is too large to read during apply. It is
	// read after the next Publish.
	Unread *Unread
	Alarms []alarm.Alarm
	Marked bool // the alarm that the entry disarmed had an alarm.Mark

	// These fields tell the components that track the state what has changed.
	Granted     lease.Info
	Revoked     base.LeaseID
	Checkpoints []lease.Info
	Compaction  Compaction

	// Auth is the result of a request to the auth store. It is nil for all other requests.
	Auth *AuthResult

	// These are the new and the previous cluster version. Both are empty if the version has not changed.
	Version, VersionBefore string

	// SkippedV2Write is set if the entry wrote to the v2 key space, which we do not store.
	SkippedV2Write bool

	// These fields describe a configuration change. Conf is nil if the change was invalid.
	IsConf  bool
	Conf    *pb.ConfChange
	Change  membership.Change   // the decoded content of Conf
	Members []membership.Member // the members after the change, if the result is wanted
}

// Operations counts the operations of a request in the same way as etcd. A compare counts as a range,
// and so does reading the previous pairs for a put or a delete.
type Operations struct {
	Puts, Deletes, Ranges int
	PutBytes              int64 // total size of the keys and values that were put
	// Txns counts the groups of two or more operations that ran against the same state. A write
	// transaction evaluates its compares and checks against the preceding state, so it adds 0, 1 or 2.
	Txns int
}

// Add adds the operations of another request.
func (o *Operations) Add(p Operations) {
	o.Puts += p.Puts
	o.Deletes += p.Deletes
	o.Ranges += p.Ranges
	o.PutBytes += p.PutBytes
	o.Txns += p.Txns
}

// together increments Txns if o has more than one operation. All of the operations must have run against
// the same state.
func (o Operations) together() Operations {
	if o.Puts+o.Deletes+o.Ranges > 1 {
		o.Txns++
	}
	return o
}

// Compaction describes the compaction that an entry requested.
type Compaction struct {
	Accepted bool
	Revision int64
	Physical bool // the proposer waits until the compaction has finished
}

// Apply applies one entry. The want function reports whether the response for a request ID is needed, which
// is the case on the member that proposed the request. Apply may retain the entry's bytes.
func (m *Machine) Apply(e *pb.Entry, want func(id uint64) bool) (Result, error) {
	var err error
	m.res.Index = base.Index(e.GetIndex())
	switch {
	case e.GetType() == pb.EntryConfChange:
		err = m.applyConf(e.Data, want, &m.res)
	case e.GetType() != pb.EntryNormal:
		err = invalid(fmt.Errorf("entry of unknown type %v", e.GetType()))
	case len(e.Data) > 0:
		err = m.applyRequest(e.Data, want, &m.res)
	}
	res := m.res
	m.res = Result{}
	if err != nil {
		return res, fmt.Errorf("apply entry %d of term %d: %w", e.GetIndex(), e.GetTerm(), err)
	}
	res.Revision = m.KV.Revision()
	return res, nil
}

func (m *Machine) applyConf(data []byte, want func(uint64) bool, res *Result) error {
	cc := &pb.ConfChange{}
	if err := proto.Unmarshal(data, cc); err != nil {
		return invalid(fmt.Errorf("configuration change: %w", err))
	}
	res.IsConf, res.ID = true, cc.GetId()
	m.Generation.applyConf(res.Index, data)
	ch, err := m.Members.Validate(cc)
	if err != nil {
		if !isRejection(err) {
			return invalid(err)
		}
		res.Err = err
		return nil
	}
	m.Members.Apply(cc.GetType(), ch)
	res.Conf, res.Change = cc, ch
	if want(res.ID) {
		res.Members = m.Members.All()
	}
	return nil
}

// applyRequest applies a request according to the rules for its kind; see kinds.go.
func (m *Machine) applyRequest(data []byte, want func(uint64) bool, res *Result) error {
	req, err := wire.ParseRaftRequest(data)
	if err != nil {
		return invalid(err)
	}
	if req.Header.ID == 0 && req.Kind != wire.KindV2 {
		return invalid(fmt.Errorf("request of kind %d has no ID", req.Kind))
	}
	res.ID, res.Kind = req.Header.ID, req.Kind
	a := &m.now
	a.kind = req.Kind
	a.Machine, a.rules, a.res, a.body, a.want = m, RulesOf(req.Kind), res, req.Body, want(req.Header.ID)
	if v := m.Auth.View(); v.Enabled() {
		a.caller = v.For(&auth.Identity{Name: req.Header.Username, Revision: req.Header.AuthRevision})
	}
	defer a.forget()
	if res.Cost, err = a.admit(); err == nil {
		err = a.rules.run(a)
	}
	return a.outcome(err)
}

// apply holds the state needed to apply one request. Its memory is reused for the next request.
type apply struct {
	*Machine
	kind  wire.Kind
	rules *Rules
	res   *Result
	body  []byte
	want  bool
	// caller is the user on whose behalf the request was proposed.
	caller auth.Caller

	putReq    wire.PutRequest // the decoded body; which field is set depends on the kind
	deleteReq wire.DeleteRangeRequest
	txnReq    wire.TxnRequest
	name      string // the user or role named in a UserGet or RoleGet
}

// forget drops all references to the memory of the entry.
func (a *apply) forget() {
	a.res, a.body, a.caller, a.name = nil, nil, auth.Caller{}, ""
	a.putReq, a.deleteReq, a.txnReq = wire.PutRequest{}, wire.DeleteRangeRequest{}, wire.TxnRequest{}
}

// nothing is a no-op handler for a kind of request that only tests propose.
func (a *apply) nothing() error { return nil }

// outcome stores a rejection in the result, and returns any other error.
func (a *apply) outcome(err error) error {
	if err == nil || !isRejection(err) {
		return err
	}
	a.res.Err = err
	return nil
}
