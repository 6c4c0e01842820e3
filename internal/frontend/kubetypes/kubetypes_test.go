package kubetypes

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

// The files in testdata are generated with Kubernetes' own libraries by `make generate NAME=kubetypes`.
var examples = []string{"deployment", "secret", "lease", "definition"}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// stored returns an example in each encoding.
func stored(name string) map[string][]byte {
	lines := strings.Fields(string(must(os.ReadFile("testdata/" + name + ".base64"))))
	values := map[string][]byte{}
	for i, encoding := range []string{"protobuf", "json", "cbor"} {
		values[encoding] = must(base64.StdEncoding.DecodeString(lines[i]))
	}
	return values
}

func TestLikeKubectl(t *testing.T) {
	for _, name := range examples {
		want := must(os.ReadFile("testdata/" + name + ".yaml"))
		for encoding, value := range stored(name) {
			o := must(Decode(value, Options{ManagedFields: true, SecretData: true}))
			clear(value)
			if got := must(
				o.YAML(),
			); !bytes.Equal(got, want) || o.Encoding != encoding || o.SecretHidden ||
				o.ManagedFields+o.UnknownFields > 0 {
				t.Errorf("Decode(%s as %s) = %+v with YAML\n%s\nwant nothing omitted and YAML\n%s",
					name, encoding, o, got, want)
			}
		}
	}
}

func TestHidden(t *testing.T) {
	const want = `apiVersion: v1
data:
  empty: (hidden, 0 B)
  password: (hidden, 7 B)
kind: Secret
metadata:
  annotations:
    kubectl.kubernetes.io/last-applied-configuration: (hidden, 37 B)
    owner: shop
  name: db
stringData:
  again: (hidden, 7 B)
`
	for encoding, value := range stored("secret") {
		if o := must(Decode(value, Options{})); string(must(o.YAML())) != want || !o.SecretHidden {
			t.Errorf("Decode(secret as %s) = %+v, want the secret's data hidden", encoding, o)
		}
	}
	for encoding, value := range stored("deployment") {
		if o := must(
			Decode(value, Options{}),
		); o.ManagedFields != 1 || o.metadata()["managedFields"] != nil ||
			o.SecretHidden {
			t.Errorf("Decode(deployment as %s) = %+v, want 1 managed field omitted and no secret hidden", encoding, o)
		}
	}
}

func bytesField(n protowire.Number, content string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, n, protowire.BytesType), content))
}

func envelope(version, kind, object string) string {
	return protobufPrefix + bytesField(1, bytesField(1, version)+bytesField(2, kind)) + bytesField(2, object)
}

func TestUnknownFields(t *testing.T) {
	o := must(
		Decode(
			[]byte(envelope("v1", "Pod", bytesField(1, bytesField(1, "web")+bytesField(900, "new")+bytesField(901, "")))),
			Options{},
		),
	)
	if o.UnknownFields != 1 || o.metadata()["name"] != "web" {
		t.Errorf("Decode = %+v, want the name \"web\" and UnknownFields = 1", o)
	}
}

func TestErrors(t *testing.T) {
	custom := func(spec string) string { return `{"apiVersion":"a/v1","kind":"A","spec":` + spec + "}" }
	nested := func(levels int, v string) string {
		return strings.Repeat("[", levels) + v + strings.Repeat("]", levels)
	}
	negations := ""
	for range maxDepth {
		negations = bytesField(28, negations)
	}
	for _, c := range []struct{ value, want string }{
		{"", "not a Kubernetes object"},
		{`{"kind":"cat"}`, "not a Kubernetes object"},
		{cborPrefix + "\x01", "not a Kubernetes object"},
		{"k8s:enc:\x1b:", "not a Kubernetes object"},
		{envelope("v1", "Cat\n", ""), `kind "Cat\n" of "v1" is not known`},
		{envelope("v1", "Pod", "\x08\x01"), "damaged"},
		{custom("1e999"), "damaged"},
		{cborPrefix + "\x9b\xff\xff\xff\xff\xff\xff\xff\xff", "damaged"},
		{cborPrefix + strings.Repeat("\x81", 1000), "levels"},
		{custom(nested(1000, "")), "levels"},
		{envelope("apiextensions.k8s.io/v1", "CustomResourceDefinition", bytesField(2, bytesField(7, bytesField(4, bytesField(1, negations))))), "levels"},
		{envelope("v1", "Pod", bytesField(2, strings.Repeat(bytesField(2, ""), MaxValues/2))), "values"},
		{custom(`{"` + strings.Repeat("n", maxNameBytes+1) + `":1}`), "a name"},
		{protobufPrefix + strings.Repeat("x", maxBytes+1), "4 MiB"},
		{custom(nested(190, `"`+strings.Repeat(`a\n`, 50_000)+`"`)), "16 MiB"},
	} {
		o, err := Decode([]byte(c.value), Options{})
		if err == nil {
			_, err = o.YAML()
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Decode(%.60q): got error %v, want %q", c.value, err, c.want)
		}
	}
	_, err := Decode([]byte("k8s:enc:kms:v2:vault:\xff"), Options{})
	if e, ok := errors.AsType[*EncryptedError](err); !ok || e.Provider != "kms" {
		t.Errorf("Decode of an encrypted value: got error %v, want an EncryptedError with provider kms", err)
	}
}

// FuzzDecode checks that any decoded object can be written as JSON, and as YAML that is safe to print
// on a terminal.
func FuzzDecode(f *testing.F) {
	for _, name := range examples {
		for _, value := range stored(name) {
			f.Add(value)
			f.Add(value[:len(value)/2])
		}
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		o, err := Decode(value, Options{})
		if err != nil {
			return
		}
		o.SetResourceVersion(1)
		must(json.Marshal(o.Fields))
		if text, _ := o.YAML(); bytes.ContainsAny(text, "\x00\x1b\r\u009b") {
			t.Errorf("YAML contains a control character: %q", text)
		}
	})
}
