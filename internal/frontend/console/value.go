package console

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/frontend/kubetypes"
)

const (
	maxHexBytes = 64 << 10
	// JSON that exceeds either limit when indented is shown as plain text instead.
	maxLines       = 100_000
	maxIndentation = 4 << 20
)

// valueOptions say how to show a value.
type valueOptions struct {
	Format  string // yaml, json, text or hex; anything else selects the best format for the value
	Managed bool   // show the managedFields of Kubernetes
	Secret  bool   // show the data of a Secret

	maxValues int // see kubetypes.Options
}

// shownValue is a value formatted for display on a page.
type shownValue struct {
	Text    string   `json:"text"`
	Format  string   `json:"format"`
	Formats []string `json:"formats"`
	Note    string   `json:"note,omitempty"`
	// Editable reports that the "text" format reproduces the value exactly.
	Editable bool `json:"editable,omitempty"`
	// These fields describe what was omitted from Text.
	ManagedFields int  `json:"managed_fields,omitempty"`
	SecretHidden  bool `json:"secret_hidden,omitempty"`

	document []byte            // the value as JSON, nil if it has no fields
	object   *kubetypes.Object // nil unless the value is a Kubernetes object
}

// decode detects the type of a value. It does not set Text or Format.
func decode(kv *mvccpb.KeyValue, o valueOptions) (v shownValue) {
	object, err := kubetypes.Decode(kv.Value, kubetypes.Options{
		ManagedFields: o.Managed, SecretData: o.Secret, MaxValues: o.maxValues,
	})
	if err == nil {
		v.document, err = asJSON(object.Fields)
	}
	var encrypted *kubetypes.EncryptedError
	switch {
	case err == nil:
		v.Note = fmt.Sprintf("decoded from %s %s", object.APIVersion, object.Kind)
		if object.UnknownFields > 0 {
			v.Note += "; fields from a newer Kubernetes version are omitted"
		}
		v.object, v.ManagedFields, v.SecretHidden = object, object.ManagedFields, object.SecretHidden
		v.Formats = []string{"yaml", "json", "text", "hex"}
	case errors.As(err, &encrypted):
		v.Note = "encrypted by Kubernetes with " + encrypted.Provider
	case !o.Secret && bytes.HasPrefix(kv.Key, []byte(kubernetesPrefix+"secrets/")):
		v.SecretHidden = true
	case !errors.Is(err, kubetypes.ErrNotKubernetes):
		v.Note = err.Error()
	case json.Valid(kv.Value) && strings.IndexByte("{[", bytes.TrimSpace(kv.Value)[0]) >= 0:
		v.document, v.Formats = kv.Value, []string{"json", "text", "hex"}
	}
	v.Note = printable(shorten(v.Note, 200))
	if v.document == nil || !fitsIndented(v.document) {
		v.document, v.Formats = nil, []string{"text", "hex"}
		if !utf8.Valid(kv.Value) || bytes.IndexByte(kv.Value, 0) >= 0 {
			slices.Reverse(v.Formats)
		}
	}
	return v
}

// asJSON is like json.Marshal, but does not escape HTML characters.
func asJSON(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return b.Bytes(), err
}

// fitsIndented reports whether valid JSON is within maxLines and maxIndentation.
func fitsIndented(document []byte) bool {
	lines, indentation := 0, 0
	for i, level, quoted := 0, 0, false; i < len(document); i++ {
		switch c := document[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '}' || c == ']':
			level--
		case c == '{' || c == '[':
			level++
			fallthrough
		case c == ',':
			lines, indentation = lines+1, indentation+2*level
		}
	}
	return lines <= maxLines && indentation <= maxIndentation
}

// show renders a value in the format that the options request.
func show(kv *mvccpb.KeyValue, o valueOptions) (shownValue, error) {
	v := decode(kv, o)
	v.Format = o.Format
	if !slices.Contains(v.Formats, v.Format) {
		v.Format = v.Formats[0]
	}
	v.Editable = !v.SecretHidden && utf8.Valid(kv.Value) && printable(string(kv.Value)) == string(kv.Value)
	var text []byte
	var err error
	switch {
	case v.Format == "yaml":
		text, err = v.object.YAML()
	case v.Format == "json":
		var b bytes.Buffer
		err = json.Indent(&b, v.document, "", "  ")
		text = b.Bytes()
	case v.SecretHidden:
	case v.Format == "text":
		text = kv.Value
	default:
		text = []byte(hex.Dump(kv.Value[:min(len(kv.Value), maxHexBytes)]))
		if len(kv.Value) > maxHexBytes {
			v.Note = fmt.Sprintf("the first %d KiB", maxHexBytes>>10)
		}
	}
	v.Text = printable(string(text))
	return v, err
}

// shorten truncates text that is longer than n characters and appends an ellipsis.
func shorten(text string, n int) string {
	for at := range text {
		n--
		if n < 0 {
			return text[:at] + "…"
		}
	}
	return text
}

type keyRequest struct {
	Key     Key
	At      int64 // revision to read, or 0 for the latest
	NoValue bool  `json:"no_value"`
	valueOptions
}

type keyResponse struct {
	// Revision is the key's mod revision, or 0 if the key does not exist. Times are 0 if unknown.
	Revision        int64  `json:"revision"`
	Changed         int64  `json:"changed"`
	CreatedRevision int64  `json:"created_revision"`
	Created         int64  `json:"created"`
	Version         int64  `json:"version"`
	Bytes           int    `json:"bytes"`
	Lease           string `json:"lease,omitempty"`
	shownValue
}

func (c *Console) readKey(ctx context.Context, x *call, q keyRequest) (any, error) {
	res, err := x.kv().Range(
		ctx,
		&pb.RangeRequest{Key: []byte(q.Key), Revision: q.At, KeysOnly: q.NoValue, Serializable: true},
	)
	if err != nil || len(res.Kvs) == 0 {
		return keyResponse{}, err
	}
	kv := res.Kvs[0]
	a := keyResponse{
		Revision: kv.ModRevision, Changed: x.timeOf(ctx, kv.ModRevision), Version: kv.Version, Bytes: len(kv.Value),
		CreatedRevision: kv.CreateRevision, Created: x.timeOf(ctx, kv.CreateRevision),
	}
	if kv.Lease != 0 {
		a.Lease = leaseID(kv.Lease)
	}
	if q.NoValue {
		return a, nil
	}
	reserved := c.decodeBytes(kv)
	if err := x.grow(ctx, reserved); err != nil {
		return nil, err
	}
	q.maxValues = c.maxValues()
	a.shownValue, err = show(kv, q.valueOptions)
	a.document, a.object = nil, nil
	x.memory.Add(2*len(a.Text) - reserved) // only the text and its encoding remain while the browser reads
	return a, err
}

// timeOf returns when a revision was written, in Unix milliseconds. It returns 0 if the time is
// unknown, which is always the case with etcd.
func (x *call) timeOf(ctx context.Context, revision int64) int64 {
	a, _ := x.operations().RevisionAt(ctx, &keelsonv1.RevisionAtRequest{Revision: revision})
	return a.GetUnixMs()
}
