package etcdctl

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestFindMember(t *testing.T) {
	members := []*pb.Member{
		{ID: 0x11, Name: "e1"}, // its name is the next member's ID
		{ID: 0xe1, Name: "m2"},
		{ID: 0x33, Name: "db"},
		{ID: 0x44, Name: "a"},
		{ID: 0x55, Name: "a"},
		{ID: 0x66},
	}
	for _, row := range []struct {
		arg  string
		want uint64
		err  string
	}{
		{arg: "m2", want: 0xe1},
		{arg: "e1", want: 0xe1},
		{arg: "00E1", want: 0xe1},
		{arg: "db", want: 0x33},
		{arg: "55", want: 0x55},
		{arg: "1234", want: 0x1234},
		{arg: "a", err: `2 members are named "a"`},
		{arg: "M2", err: `no member has the name or ID "M2"`},
		{arg: "", err: `no member has the name or ID ""`},
	} {
		got, err := findMember(members, row.arg)
		if got != row.want || (err == nil) != (row.err == "") || err != nil && !strings.Contains(err.Error(), row.err) {
			t.Errorf("findMember(%q) = %x, %v; want %x and the error %q", row.arg, got, err, row.want, row.err)
		}
	}
}
