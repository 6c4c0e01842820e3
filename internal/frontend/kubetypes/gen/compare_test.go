package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
	extensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	extensionsv1beta1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1beta1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/cbor"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"sigs.k8s.io/randfill"
	"sigs.k8s.io/yaml"

	"keelson/internal/frontend/kubetypes"
)

var snapshot = flag.String("snapshot", "", "a snapshot of the etcd of a Kubernetes cluster")

// compare fails the test unless the decoded value prints exactly as kubectl prints the object.
func compare(t *testing.T, what string, value []byte, object any) {
	t.Helper()
	o, err := kubetypes.Decode(value, kubetypes.Options{ManagedFields: true, SecretData: true})
	if err != nil {
		t.Fatalf("Decode(%s): %v", what, err)
	}
	if got, want := string(must(o.YAML())), string(must(yaml.Marshal(object))); got != want || o.UnknownFields > 0 {
		t.Fatalf("%s as %s, %d unknown fields:\n%s", what, o.Encoding, o.UnknownFields, cmp.Diff(want, got))
	}
}

// filler fills objects at random. Half of the numbers and strings are zero.
func filler(seed int64, nilChance float64) *randfill.Filler {
	document := []byte(`{"a":[1,-2.5,0.1,1000000,9007199254740993,null,true,{}]}`)
	return randfill.NewWithSeed(seed).NilChance(nilChance).NumElements(1, 1+int(seed/2)).Funcs(
		func(s *string, c randfill.Continue) { *s = []string{"", "", "", "yes", "a\nb", c.String(0)}[c.Intn(6)] },
		func(n *int32, c randfill.Continue) { *n = int32(c.Uint32()) * c.Int31n(2) },
		func(n *int64, c randfill.Continue) { *n = int64(c.Uint64()) * c.Int63n(2) },
		func(q *resource.Quantity, c randfill.Continue) { q.SetMilli(c.Int63n(5) * 500) },
		func(r *runtime.RawExtension, _ randfill.Continue) { r.Raw = document },
		func(f *metav1.FieldsV1, _ randfill.Continue) { check(f.UnmarshalJSON(document)) },
		func(j *extensionsv1.JSON, _ randfill.Continue) { j.Raw = document },
		func(j *extensionsv1beta1.JSON, _ randfill.Continue) { j.Raw = document },
		twoLevels[extensionsv1.JSONSchemaProps](), twoLevels[extensionsv1beta1.JSONSchemaProps](),
	)
}

// twoLevels fills a type that contains itself.
func twoLevels[T any]() func(*T, randfill.Continue) {
	depth := 0
	return func(v *T, c randfill.Continue) {
		depth++
		if depth <= 2 {
			c.FillNoCustom(v)
		}
		depth--
	}
}

// TestAllKinds compares objects of each kind, from full to empty, in the three encodings.
func TestAllKinds(t *testing.T) {
	s := newScheme()
	asProtobuf, asCBOR := protobuf.NewSerializer(s, s), cbor.NewSerializer(s, s)
	kinds := 0
	for kind, typ := range s.AllKnownTypes() {
		if !isObject(typ) {
			continue
		}
		kinds++
		t.Log(kind)
		for seed := range int64(4) {
			what := fmt.Sprintf("%v, seed %d", kind, seed)
			object := reflect.New(typ).Interface().(runtime.Object)
			if seed < 3 {
				filler(seed, float64(seed)/4).Fill(object)
			}
			object.GetObjectKind().SetGroupVersionKind(kind)
			value := must(runtime.Encode(asProtobuf, object))
			object = must(runtime.Decode(asProtobuf, value))
			compare(t, what, value, object)

			value = must(json.Marshal(object))
			compare(t, what, value, object)
			custom := must(runtime.Decode(unstructured.UnstructuredJSONScheme, value))
			compare(t, what, must(runtime.Encode(asCBOR, custom)), object)
		}
	}
	t.Logf("%d kinds", kinds)
}

// TestSnapshot compares every version of every object in a snapshot.
func TestSnapshot(t *testing.T) {
	if *snapshot == "" {
		t.Skip("needs real data: make generate NAME=kubetypes SNAPSHOT=file.db")
	}
	s := newScheme()
	asProtobuf := protobuf.NewSerializer(s, s)
	db := must(bbolt.Open(*snapshot, 0, &bbolt.Options{ReadOnly: true}))
	defer db.Close()
	tx := must(db.Begin(false))
	defer tx.Rollback()
	counts := map[string]int{}
	c := tx.Bucket([]byte("key")).Cursor()
	for revision, record := c.First(); revision != nil; revision, record = c.Next() {
		var kv mvccpb.KeyValue
		check(proto.Unmarshal(record, &kv))
		switch {
		case bytes.HasPrefix(kv.Value, []byte("k8s\x00")):
			counts["protobuf"]++
			compare(t, string(kv.Key), kv.Value, must(runtime.Decode(asProtobuf, kv.Value)))
		case bytes.HasPrefix(kv.Value, []byte("{")):
			counts["json"]++
			compare(t, string(kv.Key), kv.Value, must(runtime.Decode(unstructured.UnstructuredJSONScheme, kv.Value)))
		case len(kv.Value) > 0:
			_, err := kubetypes.Decode(kv.Value, kubetypes.Options{})
			counts[fmt.Sprint(err)]++
		}
	}
	t.Log(counts)
	if counts["protobuf"] == 0 {
		t.Error("the snapshot has no objects")
	}
}
