package state

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
	"keelson/internal/testing/golden"
)

// TestScenarios runs the scripts in testdata. Each case has this form:
//
//	command request as protobuf text, on any number of lines
//	----
//	the result
//
// The commands are the keys of the requests table below, plus "conf TYPE JSON" for a configuration change,
// "read REQUEST" for a read-only transaction on the published view, and "dump" for the whole state. The prefix
// "as NAME" runs a command as that user, and "as NAME@REVISION" runs it as a user who authenticated at another
// revision of the auth store. A # starts a comment.
func TestScenarios(t *testing.T) {
	golden.Scripts(t, func(t *testing.T, script string) string {
		f := newFeed(t)
		return golden.Cases(script, func(lines []string) string { return f.play(strings.Join(lines, "\n")) })
	})
}

// requests holds the commands that are turned into log entries.
var requests = map[string]struct {
	kind wire.Kind
	msg  func() proto.Message
}{
	"put":        {wire.KindPut, func() proto.Message { return &etcdserverpb.PutRequest{} }},
	"delete":     {wire.KindDeleteRange, func() proto.Message { return &etcdserverpb.DeleteRangeRequest{} }},
	"range":      {wire.KindRange, func() proto.Message { return &etcdserverpb.RangeRequest{} }},
	"txn":        {wire.KindTxn, func() proto.Message { return &etcdserverpb.TxnRequest{} }},
	"compact":    {wire.KindCompaction, func() proto.Message { return &etcdserverpb.CompactionRequest{} }},
	"grant":      {wire.KindLeaseGrant, func() proto.Message { return &etcdserverpb.LeaseGrantRequest{} }},
	"revoke":     {wire.KindLeaseRevoke, func() proto.Message { return &etcdserverpb.LeaseRevokeRequest{} }},
	"checkpoint": {wire.KindLeaseCheckpoint, func() proto.Message { return &etcdserverpb.LeaseCheckpointRequest{} }},
	"alarm":      {wire.KindAlarm, func() proto.Message { return &etcdserverpb.AlarmRequest{} }},
	"version":    {wire.KindClusterVersionSet, func() proto.Message { return &membershippb.ClusterVersionSetRequest{} }},
	"attributes": {
		wire.KindClusterMemberAttrSet,
		func() proto.Message { return &membershippb.ClusterMemberAttrSetRequest{} },
	},
	"downgrade": {wire.KindDowngradeInfoSet, func() proto.Message { return &membershippb.DowngradeInfoSetRequest{} }},
	"test": {
		wire.KindDowngradeVersionTest,
		func() proto.Message { return &etcdserverpb.DowngradeVersionTestRequest{} },
	},
	"unknown": {2000, func() proto.Message { return &etcdserverpb.AuthEnableRequest{} }},

	"enable":      {wire.KindAuthEnable, func() proto.Message { return &etcdserverpb.AuthEnableRequest{} }},
	"disable":     {wire.KindAuthDisable, func() proto.Message { return &etcdserverpb.AuthDisableRequest{} }},
	"status":      {wire.KindAuthStatus, func() proto.Message { return &etcdserverpb.AuthStatusRequest{} }},
	"login":       {wire.KindAuthenticate, func() proto.Message { return &etcdserverpb.InternalAuthenticateRequest{} }},
	"user-add":    {wire.KindAuthUserAdd, func() proto.Message { return &etcdserverpb.AuthUserAddRequest{} }},
	"user-delete": {wire.KindAuthUserDelete, func() proto.Message { return &etcdserverpb.AuthUserDeleteRequest{} }},
	"user-get":    {wire.KindAuthUserGet, func() proto.Message { return &etcdserverpb.AuthUserGetRequest{} }},
	"user-list":   {wire.KindAuthUserList, func() proto.Message { return &etcdserverpb.AuthUserListRequest{} }},
	"user-passwd": {
		wire.KindAuthUserChangePassword,
		func() proto.Message { return &etcdserverpb.AuthUserChangePasswordRequest{} },
	},
	"user-grant": {wire.KindAuthUserGrantRole, func() proto.Message { return &etcdserverpb.AuthUserGrantRoleRequest{} }},
	"user-revoke": {
		wire.KindAuthUserRevokeRole,
		func() proto.Message { return &etcdserverpb.AuthUserRevokeRoleRequest{} },
	},
	"role-add":    {wire.KindAuthRoleAdd, func() proto.Message { return &etcdserverpb.AuthRoleAddRequest{} }},
	"role-delete": {wire.KindAuthRoleDelete, func() proto.Message { return &etcdserverpb.AuthRoleDeleteRequest{} }},
	"role-get":    {wire.KindAuthRoleGet, func() proto.Message { return &etcdserverpb.AuthRoleGetRequest{} }},
	"role-list":   {wire.KindAuthRoleList, func() proto.Message { return &etcdserverpb.AuthRoleListRequest{} }},
	"role-permit": {
		wire.KindAuthRoleGrantPermission,
		func() proto.Message { return &etcdserverpb.AuthRoleGrantPermissionRequest{} },
	},
	"role-forbid": {
		wire.KindAuthRoleRevokePermission,
		func() proto.Message { return &etcdserverpb.AuthRoleRevokePermissionRequest{} },
	},
}

func (f *feed) play(code string) string {
	command, rest, _ := strings.Cut(code, " ")
	f.who = auth.Identity{}
	if command == "as" {
		command, rest, _ = strings.Cut(rest, " ")
		name, revision, old := strings.Cut(command, "@")
		f.who = auth.Identity{Name: name, Revision: f.Auth.View().Revision()}
		if old {
			fmt.Sscan(revision, &f.who.Revision)
		}
		command, rest, _ = strings.Cut(rest, " ")
	}
	switch r, ok := requests[command]; {
	case ok:
		m := r.msg()
		must(f.t, prototext.Unmarshal([]byte(rest), m))
		return f.show(f.request(r.kind, m))
	case command == "dump":
		return f.dump()
	case command == "conf":
		return f.conf(rest)
	case command == "read":
		return f.readTxn(rest)
	}
	f.t.Fatalf("unknown command %q", command)
	return ""
}

func (f *feed) conf(args string) string {
	name, context, _ := strings.Cut(args, " ")
	var id uint64
	fmt.Sscanf(context, `{"id":%d`, &id)
	if name == "remove" {
		fmt.Sscan(context, &id)
		context = ""
	}
	types := map[string]raftpb.ConfChangeType{"add": raftpb.ConfChangeAddNode, "learner": raftpb.ConfChangeAddLearnerNode,
		"update": raftpb.ConfChangeUpdateNode, "remove": raftpb.ConfChangeRemoveNode}
	cc := &raftpb.ConfChange{Type: types[name].Enum(), NodeId: &id, Context: []byte(context)}
	data, err := proto.Marshal(cc)
	must(f.t, err)
	res, err := f.entry(raftpb.EntryConfChange, data)
	if err == nil && (res.Conf != nil) != (res.Err == nil) {
		f.t.Errorf("%s: Conf = %v, Err = %v; want exactly one of them set", args, res.Conf, res.Err)
	}
	return f.show(res, err)
}

// readTxn evaluates a transaction on the published view.
func (f *feed) readTxn(text string) string {
	var m etcdserverpb.TxnRequest
	must(f.t, prototext.Unmarshal([]byte(text), &m))
	body, err := proto.Marshal(&m)
	must(f.t, err)
	var r wire.TxnRequest
	must(f.t, r.UnmarshalWire(body))
	v := f.KV.View()
	defer v.Release()
	out := fmt.Sprintf("readonly=%v serializable=%v ", IsReadOnly(&r), IsSerializable(&r))
	a, _, err := f.ReadTxn(f.t.Context(), v, &r, readAtOnce)
	if err != nil {
		return out + "refused: " + err.Error() + "\n"
	}
	if a.Unread != nil {
		a.Responses = f.read(v, a.Unread)
	}
	return out + f.showTxn(a.Succeeded, a.Responses)
}

// show returns a result as text and publishes the changes.
func (f *feed) show(res Result, err error) string {
	defer f.KV.Publish()
	switch {
	case err != nil:
		return "error: " + strings.ReplaceAll(err.Error(), "\u00a0", " ") + "\n"
	case res.Err != nil:
		return fmt.Sprintf("refused: %v\n", res.Err)
	}
	if res.Unread != nil {
		f.KV.Publish()
		v := f.KV.View()
		defer v.Release()
		resp := f.read(v, res.Unread)
		if res.Kind == wire.KindTxn {
			res.Responses = resp
		} else {
			var d etcdserverpb.DeleteRangeResponse
			must(f.t, proto.Unmarshal(resp, &d))
			for _, kv := range d.PrevKvs {
				b, err := proto.Marshal(kv)
				must(f.t, err)
				res.PrevKVs = append(res.PrevKVs, b)
			}
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "rev=%d", res.Revision)
	if res.Cost > 0 {
		fmt.Fprintf(&b, " cost=%d", res.Cost)
	}
	if res.Auth != nil {
		b.WriteString(showAuth(res.Auth))
	}
	switch res.Kind {
	case wire.KindDeleteRange:
		fmt.Fprintf(&b, " deleted=%d", res.Deleted)
	case wire.KindRange:
		fmt.Fprintf(&b, " count=%d more=%v", res.Range.Count, res.Range.More)
		res.PrevKVs = res.Range.KVs
	case wire.KindLeaseGrant:
		fmt.Fprintf(&b, " granted %d for %d s", res.Granted.ID, res.Granted.TTL)
	case wire.KindLeaseRevoke:
		fmt.Fprintf(&b, " revoked %d", res.Revoked)
	case wire.KindLeaseCheckpoint:
		fmt.Fprintf(&b, " checkpoints %v", res.Checkpoints)
	case wire.KindAlarm:
		fmt.Fprintf(&b, " alarms %v", res.Alarms)
	case wire.KindCompaction:
		fmt.Fprintf(&b, " compaction %+v", res.Compaction)
	case wire.KindTxn:
		b.WriteString(" " + f.showTxn(res.Succeeded, res.Responses))
		return b.String()
	}
	b.WriteString("\n")
	for _, kv := range res.PrevKVs {
		b.WriteString("  " + showKV(f.t, kv) + "\n")
	}
	return b.String()
}

// read returns the encoded response of an Unread.
func (f *feed) read(v *mvcc.View, u *Unread) []byte {
	r, err := u.Reader(f.t.Context(), v, wire.ResponseHeader{})
	must(f.t, err)
	resp, err := io.ReadAll(r)
	must(f.t, err)
	if len(resp) != r.Size() {
		f.t.Errorf("read %d bytes of the response, but Size = %d", len(resp), r.Size())
	}
	return resp
}

func showAuth(r *AuthResult) string {
	s := fmt.Sprintf(" auth=%v@%d", r.Enabled, r.Revision)
	if r.Names != nil {
		s += fmt.Sprintf(" %v", r.Names)
	}
	for _, p := range r.Permissions {
		s += fmt.Sprintf(" %s[%q,%q)", p.PermType, p.Key, p.RangeEnd)
	}
	if r.Login.User != "" {
		s += fmt.Sprintf(" login %+v", r.Login)
	}
	if r.Outdated != "" || r.Disabled {
		s += fmt.Sprintf(" tokens end: of %q, all %v", r.Outdated, r.Disabled)
	}
	return s
}

func showKV(t testing.TB, payload []byte) string {
	var kv mvccpb.KeyValue
	must(t, proto.Unmarshal(payload, &kv))
	return fmtKV(&kv)
}

func fmtKV(kv *mvccpb.KeyValue) string {
	s := fmt.Sprintf("%s=%q create=%d mod=%d version=%d", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version)
	if kv.Lease != 0 {
		s += fmt.Sprintf(" lease=%d", kv.Lease)
	}
	return s
}

func (f *feed) showTxn(succeeded bool, responses []byte) string {
	var res etcdserverpb.TxnResponse
	must(f.t, proto.Unmarshal(responses, &res))
	var b strings.Builder
	fmt.Fprintf(&b, "succeeded=%v\n", succeeded)
	showResponses(&b, "  ", res.Responses)
	return b.String()
}

func showResponses(b *strings.Builder, indent string, all []*etcdserverpb.ResponseOp) {
	for _, op := range all {
		var h *etcdserverpb.ResponseHeader
		var kvs []*mvccpb.KeyValue
		line := ""
		switch r := op.Response.(type) {
		case *etcdserverpb.ResponseOp_ResponsePut:
			h, line = r.ResponsePut.Header, "put"
			if r.ResponsePut.PrevKv != nil {
				kvs = append(kvs, r.ResponsePut.PrevKv)
			}
		case *etcdserverpb.ResponseOp_ResponseDeleteRange:
			h, line, kvs = r.ResponseDeleteRange.Header, fmt.Sprint(
				"delete ",
				r.ResponseDeleteRange.Deleted,
			), r.ResponseDeleteRange.PrevKvs
		case *etcdserverpb.ResponseOp_ResponseRange:
			rr := r.ResponseRange
			h, line, kvs = rr.Header, fmt.Sprintf("range count=%d more=%v", rr.Count, rr.More), rr.Kvs
		case *etcdserverpb.ResponseOp_ResponseTxn:
			h, line = r.ResponseTxn.Header, fmt.Sprint("txn succeeded=", r.ResponseTxn.Succeeded)
		}
		fmt.Fprintf(b, "%s%s {rev %d member %d term %d}\n", indent, line, h.GetRevision(), h.GetMemberId(), h.GetRaftTerm())
		for _, kv := range kvs {
			fmt.Fprintf(b, "%s  %s\n", indent, fmtKV(kv))
		}
		if r, ok := op.Response.(*etcdserverpb.ResponseOp_ResponseTxn); ok {
			showResponses(b, indent+"  ", r.ResponseTxn.Responses)
		}
	}
}

// dump returns the state as text.
func (f *feed) dump() string {
	f.KV.Publish()
	v := f.KV.View()
	defer v.Release()
	var b strings.Builder
	fmt.Fprintf(&b, "revision %d compacted %d\n", v.Revision(), v.CompactRevision())
	res, err := v.Range(f.t.Context(), mvcc.RangeOptions{KeyRange: base.KeyRange{Key: []byte{0}, End: []byte{0}}})
	must(f.t, err)
	for _, kv := range res.KVs {
		fmt.Fprintf(&b, "  %s\n", showKV(f.t, kv))
	}
	for _, l := range f.Leases.All() {
		keys, _ := f.Leases.Keys(l.ID)
		fmt.Fprintf(&b, "lease %d ttl %d remaining %d keys %q\n", l.ID, l.TTL, l.Remaining, keys)
	}
	for _, m := range f.Members.All() {
		fmt.Fprintf(&b, "member %+v\n", m)
	}
	if ids := f.Members.Removed(); len(ids) > 0 {
		fmt.Fprintf(&b, "removed %v\n", ids)
	}
	if ver := f.Members.Version(); ver != "" {
		fmt.Fprintf(&b, "cluster version %s, downgrade %+v\n", ver, f.Members.DowngradeJob())
	}
	if a := f.Alarms.List(alarm.None); len(a) > 0 {
		fmt.Fprintf(&b, "alarms %v\n", a)
	}
	return b.String()
}
