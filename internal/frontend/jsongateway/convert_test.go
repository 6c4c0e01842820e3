package jsongateway

import (
	"bytes"
	"encoding/json"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

func allRoutes(t testing.TB) (paths []string, routes map[string]*route) {
	routes, err := newRoutes()
	if err != nil {
		t.Fatal(err)
	}
	return slices.Sorted(maps.Keys(routes)), routes
}

// fillRandomly sets about half of the supported fields of a message.
func fillRandomly(r *rand.Rand, m protoreflect.Message, depth int) {
	for i := range m.Descriptor().Fields().Len() {
		switch d := m.Descriptor().Fields().Get(i); {
		case r.IntN(2) == 0 || !isSupported(d) || depth > 5:
		case d.IsList():
			for list := m.Mutable(d).List(); r.IntN(3) > 0; {
				list.Append(randomValue(r, d, list.NewElement(), depth))
			}
		default:
			m.Set(d, randomValue(r, d, m.NewField(d), depth))
		}
	}
}

func randomValue(r *rand.Rand, d protoreflect.FieldDescriptor, empty protoreflect.Value, depth int) protoreflect.Value {
	n := r.Uint64() >> r.IntN(70)
	switch d.Kind() {
	case protoreflect.MessageKind:
		fillRandomly(r, empty.Message(), depth+1)
		return empty
	case protoreflect.BytesKind:
		b := make([]byte, n%500)
		for i := range b {
			b[i] = byte(r.Uint32())
		}
		return protoreflect.ValueOf(b)
	case protoreflect.StringKind:
		texts := []string{"aé😀", "\"\\/\b\f\n\r\t\x01\x7f<>&\u2028\ufffd"}
		return protoreflect.ValueOf(strings.Repeat(texts[n%2], int(n%30)))
	case protoreflect.EnumKind:
		return protoreflect.ValueOf(protoreflect.EnumNumber(n%8) - 1)
	}
	return protoreflect.ValueOf(map[protoreflect.Kind]any{
		protoreflect.BoolKind: n%2 == 0, protoreflect.Int32Kind: int32(n), protoreflect.Uint32Kind: uint32(n),
		protoreflect.Int64Kind: int64(n), protoreflect.Uint64Kind: n,
	}[d.Kind()])
}

// encodeInPieces converts a message with the smallest buffers that work.
func encodeInPieces(s *schema, encoded []byte, escapeHTML bool) ([]byte, error) {
	var text []byte
	e := encoder{
		source: iotest.HalfReader(bytes.NewReader(encoded)), unread: len(encoded), window: make([]byte, 17),
		out: make([]byte, 0, outputSlack+50), escapeHTML: escapeHTML,
		to: func(p []byte) error {
			text = append(text, p...)
			return nil
		},
	}
	e.message(s, len(encoded))
	e.flush()
	return text, e.err
}

// TestEncoderAgreesWithProtojson converts random responses of every type in both ways.
func TestEncoderAgreesWithProtojson(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	paths, routes := allRoutes(t)
	for _, path := range paths {
		s := routes[path].response
		if !routes[path].direct {
			if strings.HasPrefix(path, "/v3/") {
				t.Errorf("the response of %s needs protojson, want a direct conversion", path)
			}
			continue
		}
		for i := range 100 {
			m := s.New()
			fillRandomly(r, m, 0)
			encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m.Interface())
			reference, _ := marshalOptions.Marshal(m.Interface())
			var want bytes.Buffer
			if i%2 == 0 {
				json.Compact(&want, reference)
			} else {
				line, _ := json.Marshal(json.RawMessage(reference))
				want.Write(line)
			}
			if got, err := encodeInPieces(s, encoded, i%2 == 1); err != nil || !bytes.Equal(got, want.Bytes()) {
				t.Fatalf("response of %s:\n got %s, %v\nwant %s", path, got, err, &want)
			}
		}
	}
}

// FuzzEncoder checks that the encoder either fails or produces JSON with the content of its input.
func FuzzEncoder(f *testing.F) {
	_, routes := allRoutes(f)
	s := routes["/v3/kv/range"].response
	f.Add([]byte("\x0a\x02\x18\x07\x12\x08\x0a\x01k\x10\x00\x2a\x01v\x12\x00\x20\x01\x7a\x01?"))
	f.Add([]byte("\x12\x00\x20\x01\x12\x00"))
	f.Add([]byte("\x12\x05\x0a\x09k"))
	f.Fuzz(func(t *testing.T, encoded []byte) {
		text, err := encodeInPieces(s, encoded, false)
		if err == nil {
			if err := protojson.Unmarshal(text, s.New().Interface()); err != nil {
				t.Errorf("%q became %s, which protojson rejects: %v", encoded, text, err)
			}
		}
	})
}

// checkDirect reports whether decodeDirect accepts the text, and checks that protojson then has the same result.
func checkDirect(t *testing.T, s *schema, text []byte) bool {
	t.Helper()
	encoded, ok := decodeDirect(s, text)
	if !ok {
		return false
	}
	got, want := s.New().Interface(), s.New().Interface()
	if err := unmarshalOptions.Unmarshal(text, want); err != nil || !json.Valid(text) {
		t.Fatalf("decodeDirect accepted %q, want it to be rejected: %v", text, err)
	}
	if err := proto.Unmarshal(encoded, got); err != nil || !proto.Equal(got, want) || len(encoded) != proto.Size(want) {
		t.Fatalf("%q became {%v} in %d bytes (%v), want {%v} in %d", text, got, len(encoded), err, want, proto.Size(want))
	}
	return true
}

// TestDecoderAgreesWithProtojson converts random requests of every type, and damaged copies of them, in both ways.
func TestDecoderAgreesWithProtojson(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	paths, routes := allRoutes(t)
	for _, path := range paths {
		s := routes[path].request
		for i := range 50 {
			m := s.New()
			fillRandomly(r, m, 0)
			text, _ := protojson.MarshalOptions{
				UseProtoNames: i&1 == 0, UseEnumNumbers: i&2 == 0, EmitDefaultValues: i&4 == 0, Multiline: i&8 == 0,
			}.Marshal(m.Interface())
			checkDirect(t, s, text)
			for range 10 {
				const damage = "\"\\,:{}[]-0.e =\n\xff"
				damaged := slices.Clone(text)
				damaged[r.IntN(len(damaged))] = damage[r.IntN(len(damage))]
				checkDirect(t, s, damaged)
			}
		}
	}
}

// ordinaryRequests are written as Patroni, APISIX and curl write them.
var ordinaryRequests = map[string]string{
	"/v3/kv/range":        `{"key": "YWI=", "range_end": "AA==", "serializable": true, "sort_order": "DESCEND"}`,
	"/v3/kv/put":          `{"key":"L2E\/Pw==","value":"","lease":7587862}`,
	"/v3/lease/keepalive": `{"ID": "-7587862094574232839"}`,
	"/v3/watch":           `{"create_request":{"key":"YQ==","start_revision":0,"progress_notify":false}}` + "\n",
	"/v3/kv/txn": `{"compare":[{"key":"YQ==","target":"CREATE","create_revision":"0"}],` +
		`"success":[{"requestPut":{"key":"YQ=="}}],"failure":[]}`,
}

func TestOrdinaryRequestsAreDirect(t *testing.T) {
	_, routes := allRoutes(t)
	for path, text := range ordinaryRequests {
		if !checkDirect(t, routes[path].request, []byte(text)) {
			t.Errorf("%s needs protojson, want a direct conversion", text)
		}
	}
}

func FuzzDecoder(f *testing.F) {
	_, routes := allRoutes(f)
	for _, text := range ordinaryRequests {
		f.Add([]byte(text))
	}
	f.Add([]byte(`{"name":"é","password":"p","options":{"no_password":true}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		checkDirect(t, routes["/v3/auth/user/add"].request, text)
		for path := range ordinaryRequests {
			checkDirect(t, routes[path].request, text)
		}
	})
}
