package console

import (
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
)

// TestSearchKeys calls the method behind the console's search directly, because the console never asks for a range
// that the user may not read.
func TestSearchKeys(t *testing.T) {
	m := startCluster(t, plan{})[0]
	for _, key := range []string{"shop/cart", "shop/compacted", "shop/deleted", "shop/x", "vault/cart"} {
		m.put(key, "v")
	}
	m.ctl("del shop/compacted", "compact 7", "del shop/deleted")
	m.enableAuth()
	ann := must(clientv3.New(clientv3.Config{Endpoints: []string{m.url}, Username: "ann", Password: "pw"}))(t)
	defer ann.Close()
	operations := keelsonv1.NewOperationsClient(ann.ActiveConnection())
	for want, r := range map[string]*keelsonv1.SearchKeysRequest{
		"shop/cart:0 shop/deleted:8 shop/x:0 next=": {},
		"shop/cart:0 shop/deleted:8 next=":          {Contains: []byte("t")},
		"shop/deleted:8 next=":                      {DeletedOnly: true},
		"shop/cart:0 shop/deleted:8 next=shop/x":    {Limit: 2},
	} {
		r.Key, r.RangeEnd = []byte("shop/"), []byte("shop0")
		found, got := must(operations.SearchKeys(t.Context(), r))(t), ""
		for _, k := range found.Keys {
			got += fmt.Sprintf("%s:%d ", k.Key, k.DeletedRevision)
		}
		got += "next=" + string(found.Next)
		if got != want {
			t.Errorf("SearchKeys(%v) = %s, want %s", r, got, want)
		}
	}
	_, err := operations.SearchKeys(t.Context(), &keelsonv1.SearchKeysRequest{Key: []byte("shop/"), RangeEnd: []byte{0}})
	if rpctypes.ErrorDesc(err) != rpctypes.ErrorDesc(rpctypes.ErrGRPCPermissionDenied) {
		t.Errorf("a search beyond the user's range returned %v, want permission denied", err)
	}
}
