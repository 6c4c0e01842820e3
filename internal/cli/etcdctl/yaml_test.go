package etcdctl

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"keelson/internal/testing/golden"
)

func TestYAML(t *testing.T) {
	var resp pb.RangeResponse
	for i, pair := range [][2]string{
		{"/registry/example.com/cats/tom", `{"apiVersion":"example.com/v1","kind":"Cat","metadata":{"name":"tom","managedFields":[{}]}}`},
		{"/registry/configmaps/a/\nkind: Dog", "k8s\x00\n\x0f\n\x02v1\x12\tConfigMap\x12\x02\x78\x01"},
		{"/registry/secrets/a/b", "k8s:enc:aescbc:v1:key1:\xff"},
		{"/registry/pods/a/damaged", "k8s\x00\xff"},
		{"text", "two\nlines\n"},
		{"\x1b[2J", ""},
	} {
		resp.Kvs = append(
			resp.Kvs,
			&mvccpb.KeyValue{
				Key:            []byte(pair[0]),
				Value:          []byte(pair[1]),
				CreateRevision: 2,
				ModRevision:    7,
				Version:        3,
				Lease:          int64(i / 5 * 255),
			},
		)
	}
	for _, managedFields := range []bool{false, true} {
		var out strings.Builder
		err := (&yamlPrinter{&out}).print(getResult{resp: &resp, managedFields: managedFields})
		if err != nil || strings.Contains(out.String(), "managedFields") != managedFields {
			t.Errorf("print() = %v with output:\n%s\nwant managedFields shown = %v", err, &out, managedFields)
		}
		if !managedFields {
			golden.File(t, "testdata/get.yaml", out.String())
		}
	}
}
