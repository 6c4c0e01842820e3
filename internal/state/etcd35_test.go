package state

import (
	"encoding/hex"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
	"keelson/internal/state/auth"
)

// etcd35Log returns the entries captured from etcd 3.5, by name.
func etcd35Log(t *testing.T) map[string][]byte {
	t.Helper()
	text, err := os.ReadFile("testdata/etcd-3.5-log.hex")
	must(t, err)
	entries := map[string][]byte{}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); fields[0] != "#" {
			entries[fields[0]], err = hex.DecodeString(fields[1])
			must(t, err)
		}
	}
	return entries
}

func withField(dst []byte, num protowire.Number, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(dst, num, protowire.BytesType), content)
}

func TestV2Requests(t *testing.T) {
	log := etcd35Log(t)
	for form, encode := range map[string]func([]byte) []byte{
		"bare":    func(b []byte) []byte { return b },
		"wrapped": func(b []byte) []byte { return withField(nil, 2, b) },
	} {
		t.Run(form, func(t *testing.T) {
			f := newFeed(t)
			_, err := f.entry(raftpb.EntryConfChange, log["bootstrap"])
			must(t, err)
			for _, name := range []string{"attributes", "version", "QGET", "SYNC", "PUT", "POST", "DELETE"} {
				res, err := f.entry(raftpb.EntryNormal, encode(log[name]))
				must(t, errors.Join(err, res.Err))
				isWrite := name == "PUT" || name == "POST" || name == "DELETE"
				if res.SkippedV2Write != isWrite || res.Revision != 1 {
					t.Errorf("%s: SkippedV2Write = %v at revision %d, want %v at 1",
						name, res.SkippedV2Write, res.Revision, isWrite)
				}
				if (res.Version == "3.5.0") != (name == "version") {
					t.Errorf("%s: reported cluster version %q, want 3.5.0 only from its entry", name, res.Version)
				}
			}
			if got := f.Members.Version(); got != "3.5.0" {
				t.Errorf("cluster version = %q, want 3.5.0", got)
			}
			want := []string{"http://localhost:2379"}
			if got := f.Members.All()[0].ClientURLs; !slices.Equal(got, want) {
				t.Errorf("client URLs = %q, want %q", got, want)
			}
		})
	}
}

// etcd 3.5 and 3.6 accept names that are not valid UTF-8. They must survive a checkpoint, too.
func TestNamesThatAreNotUTF8(t *testing.T) {
	log := etcd35Log(t)
	f := newFeed(t)
	for _, name := range []string{"role-add", "user-add", "grant-role", "user-get"} {
		res, err := f.entry(raftpb.EntryNormal, log[name])
		must(t, errors.Join(err, res.Err))
	}
	section, err := f.Auth.AppendTo(nil)
	must(t, err)
	restored := auth.NewStore()
	must(t, restored.Restore(section))
	if roles, err := restored.View().RolesOf("u\xff"); !slices.Equal(roles, []string{"r\xff"}) {
		t.Errorf("roles after a checkpoint = %q, %v; want the granted role", roles, err)
	}
}

func TestMemberNameThatIsNotUTF8(t *testing.T) {
	f := newFeed(t)
	_, err := f.entry(raftpb.EntryConfChange, etcd35Log(t)["bootstrap"])
	must(t, err)
	request := protowire.AppendTag(nil, 1, protowire.VarintType)
	request = protowire.AppendVarint(request, uint64(f.Members.All()[0].ID))
	request = withField(request, 2, withField(nil, 1, []byte("gr\xfc\xdfe")))
	header := withField(nil, 100, []byte{1 << 3, 1}) // with the request ID 1
	res, err := f.entry(raftpb.EntryNormal, withField(header, protowire.Number(wire.KindClusterMemberAttrSet), request))
	must(t, errors.Join(err, res.Err))
	if got, want := f.Members.All()[0].Name, "gr\uFFFD\uFFFDe"; got != want {
		t.Errorf("member name = %q, want %q, which etcd reads back from its JSON", got, want)
	}
}

// etcd 3.5 and 3.6 pass on unknown fields whose numbers are out of range.
func TestMalformedUnknownFields(t *testing.T) {
	junk := append(protowire.AppendVarint(nil, 1<<30<<3), 1)
	put := append(withField(nil, 1, []byte("k")), junk...)
	f := newFeed(t)
	for i, r := range []struct {
		kind wire.Kind
		body []byte
	}{
		{wire.KindPut, put},
		{wire.KindTxn, withField(nil, 2, withField(nil, 2, put))},
		{wire.KindDeleteRange, put},
	} {
		res, err := f.entry(raftpb.EntryNormal, wire.AppendRaftRequest(nil, wire.RequestHeader{ID: 1}, r.kind, r.body))
		if want := int64(i + 2); err != nil || res.Revision != want {
			t.Errorf("%s: revision %d, %v; want revision %d", r.kind, res.Revision, err, want)
		}
	}
}

// etcd 3.4 wrote passwords to the log without hashing them.
func TestPasswordsFromEtcd34(t *testing.T) {
	f := newFeed(t)
	check := func(kind wire.Kind, request proto.Message, password string) {
		res, err := f.request(kind, request)
		must(t, errors.Join(err, res.Err))
		section, err := f.Auth.AppendTo(nil)
		must(t, err)
		entries, err := auth.Entries(section)
		must(t, err)
		var user authpb.User
		must(t, proto.Unmarshal(entries[len(entries)-1].Value, &user))
		if err := bcrypt.CompareHashAndPassword(user.Password, []byte(password)); err != nil {
			t.Errorf("%s: the stored hash rejects the password: %v", kind, err)
		}
	}
	check(wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: "u", Password: "one"}, "one")
	check(wire.KindAuthUserChangePassword, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "two"}, "two")
}

func TestInvalidEntriesDoNotBlameTheDisk(t *testing.T) {
	header, truncated := wire.RequestHeader{ID: 1}, []byte{0x0a, 5}
	for name, e := range map[string]struct {
		typ  raftpb.EntryType
		data []byte
	}{
		"not protobuf":        {raftpb.EntryNormal, []byte{0xff}},
		"unknown kind":        {raftpb.EntryNormal, wire.AppendRaftRequest(nil, header, 77, nil)},
		"truncated put":       {raftpb.EntryNormal, wire.AppendRaftRequest(nil, header, wire.KindPut, truncated)},
		"truncated user":      {raftpb.EntryNormal, wire.AppendRaftRequest(nil, header, wire.KindAuthUserAdd, truncated)},
		"unknown member":      {raftpb.EntryNormal, etcd35Log(t)["attributes"]},
		"change without JSON": {raftpb.EntryConfChange, []byte{0x18, 1}},
		"joint change":        {raftpb.EntryConfChangeV2, nil},
	} {
		var invalid *InvalidEntryError
		if _, err := newFeed(t).entry(e.typ, e.data); !errors.As(err, &invalid) {
			t.Errorf("%s: got error %v, want an InvalidEntryError", name, err)
		}
	}
}
