package transfer

import (
	"reflect"
	"testing"

	"keelson/internal/storage/etcddb"
)

func authSample() []etcddb.AuthEntry {
	return []etcddb.AuthEntry{
		{Bucket: "auth", Key: []byte("authEnabled"), Value: []byte{1}},
		{Bucket: "authUsers", Key: []byte("root"), Value: []byte("user")},
		{Bucket: "authRoles", Key: []byte("root"), Value: []byte{}},
	}
}

func TestAuthSection(t *testing.T) {
	b, err := encodeAuth(authSample())
	must(t, err)
	got, err := decodeAuth(b)
	must(t, err)
	if !reflect.DeepEqual(got, authSample()) {
		t.Fatalf("decoded entries = %+v, want %+v", got, authSample())
	}
	for i := 1; i < len(b); i++ {
		if got, err := decodeAuth(b[:i]); err == nil && len(got) == 3 {
			t.Fatalf("decodeAuth of the first %d bytes = %+v, want an error or fewer entries", i, got)
		}
	}
	if _, err := encodeAuth([]etcddb.AuthEntry{{Bucket: "key"}}); err == nil {
		t.Fatal("an entry of another bucket was taken")
	}
}
