package etcdctl

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

type userGetAnswer struct {
	name string
	resp *pb.AuthUserGetResponse
}

func (a userGetAnswer) value() any { return a.resp }

func (a userGetAnswer) simple(w *simpleWriter) {
	w.printf("User: %s\nRoles:", a.name)
	for _, role := range a.resp.Roles {
		w.printf(" %s", role)
	}
	w.printf("\n")
}

type userListAnswer struct{ resp *pb.AuthUserListResponse }

func (a userListAnswer) value() any { return a.resp }

func (a userListAnswer) simple(w *simpleWriter) {
	for _, name := range a.resp.Users {
		w.printf("%s\n", name)
	}
}

type roleListAnswer struct{ resp *pb.AuthRoleListResponse }

func (a roleListAnswer) value() any { return a.resp }

func (a roleListAnswer) simple(w *simpleWriter) {
	for _, name := range a.resp.Roles {
		w.printf("%s\n", name)
	}
}

func (a roleListAnswer) fields(w *fieldsWriter) {
	w.header(a.resp.Header)
	w.quotedList("Roles", a.resp.Roles)
}

type roleGetAnswer struct {
	name string
	resp *pb.AuthRoleGetResponse
}

func (a roleGetAnswer) value() any { return a.resp }

// simple prints a permission to read and write twice.
func (a roleGetAnswer) simple(w *simpleWriter) {
	show := func(title string, kind authpb.Permission_Type) {
		w.printf("%s:\n", title)
		for _, p := range a.resp.Perm {
			if p.PermType == kind || p.PermType == authpb.READWRITE {
				w.printf("\t%s\n", permittedKeys(p))
			}
		}
	}
	w.printf("Role %s\n", a.name)
	show("KV Read", authpb.READ)
	show("KV Write", authpb.WRITE)
}

// permittedKeys returns a key or a range. A range that could be a prefix is shown as one.
func permittedKeys(p *authpb.Permission) string {
	key, end := string(p.Key), string(p.RangeEnd)
	if end == "" {
		return key
	}
	text := keyRange(key, end)
	if key != "" && clientv3.GetPrefixRangeEnd(key) == end {
		text += fmt.Sprintf(" (prefix %s)", key)
	}
	return text
}

func keyRange(key, end string) string {
	if end == openEnd {
		return fmt.Sprintf("[%s, <open ended>", key)
	}
	return fmt.Sprintf("[%s, %s)", key, end)
}

func (a roleGetAnswer) fields(w *fieldsWriter) {
	w.header(a.resp.Header)
	for _, p := range a.resp.Perm {
		w.field("PermType", " "+p.PermType.String()) // two blanks: scripts may rely on them
		w.quoted("Key", string(p.Key))
		w.quoted("RangeEnd", string(p.RangeEnd))
	}
}

// revokedPermission has the key as typed. For an empty key that differs from the request.
func revokedPermission(role, typedKey, end string, resp *pb.AuthRoleRevokePermissionResponse) changeAnswer {
	if end == "" {
		return changed(resp, "Permission of key %s is revoked from role %s", typedKey, role)
	}
	return changed(resp, "Permission of range %s is revoked from role %s", keyRange(typedKey, end), role)
}
