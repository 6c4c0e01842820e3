package etcdctl

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

type userGetResult struct {
	name string
	resp *pb.AuthUserGetResponse
}

func (a userGetResult) value() any { return a.resp }

func (a userGetResult) simple(w *simpleWriter) {
	w.printf("User: %s\nRoles:", a.name)
	for _, role := range a.resp.Roles {
		w.printf(" %s", role)
	}
	w.printf("\n")
}

type userListResult struct{ resp *pb.AuthUserListResponse }

func (a userListResult) value() any { return a.resp }

func (a userListResult) simple(w *simpleWriter) {
	for _, name := range a.resp.Users {
		w.printf("%s\n", name)
	}
}

type roleListResult struct{ resp *pb.AuthRoleListResponse }

func (a roleListResult) value() any { return a.resp }

func (a roleListResult) simple(w *simpleWriter) {
	for _, name := range a.resp.Roles {
		w.printf("%s\n", name)
	}
}

func (a roleListResult) fields(w *fieldsWriter) {
	w.header(a.resp.Header)
	w.quotedList("Roles", a.resp.Roles)
}

type roleGetResult struct {
	name string
	resp *pb.AuthRoleGetResponse
}

func (a roleGetResult) value() any { return a.resp }

// The simple method lists a read-write permission under both the read and the write heading.
func (a roleGetResult) simple(w *simpleWriter) {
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

// permittedKeys formats the key or range of a permission. A range that covers exactly a prefix is labeled as
// a prefix.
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

func (a roleGetResult) fields(w *fieldsWriter) {
	w.header(a.resp.Header)
	for _, p := range a.resp.Perm {
		w.field("PermType", " "+p.PermType.String()) // etcd prints two spaces, and scripts may rely on that
		w.quoted("Key", string(p.Key))
		w.quoted("RangeEnd", string(p.RangeEnd))
	}
}

// revokedPermission returns the confirmation for revoke-permission. It shows the key as the user typed it,
// which differs from the key in the request if it was empty.
func revokedPermission(role, typedKey, end string, resp *pb.AuthRoleRevokePermissionResponse) changeResult {
	if end == "" {
		return changed(resp, "Permission of key %s is revoked from role %s", typedKey, role)
	}
	return changed(resp, "Permission of range %s is revoked from role %s", keyRange(typedKey, end), role)
}
