package kubetypes

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Options says which parts of an object are wanted.
type Options struct {
	// ManagedFields keeps metadata.managedFields.
	ManagedFields bool
	// SecretData keeps the data of a Secret. Otherwise each value, and each annotation that is known to
	// repeat the data, is replaced with a placeholder that gives its size.
	SecretData bool
	// MaxValues, if not 0, replaces the constant of the same name.
	MaxValues int
}

// Object is a Kubernetes object. Its strings are valid UTF-8, but may contain control characters.
type Object struct {
	APIVersion, Kind string
	Encoding         string // "protobuf", "json" or "cbor"
	// Fields is the whole object in its JSON form. Values are nil, bool, int64, float64, string, []any
	// and map[string]any.
	Fields        map[string]any
	ManagedFields int  // entries of metadata.managedFields that were left out
	SecretHidden  bool // data of a Secret was replaced
	UnknownFields int  // fields from another Kubernetes release that were left out
}

// ErrNotKubernetes is returned for a value that is not in any of Kubernetes' formats.
var ErrNotKubernetes = errors.New("not a Kubernetes object")

// EncryptedError is the error for a value that the API server has encrypted.
type EncryptedError struct {
	Provider string // such as "aescbc" or "kms"
}

func (e *EncryptedError) Error() string {
	return fmt.Sprintf("encrypted by the API server (provider %s): read it with kubectl", e.Provider)
}

const (
	protobufPrefix = "k8s\x00"
	cborPrefix     = "\xd9\xd9\xf7"
)

var encrypted = regexp.MustCompile(`^k8s:enc:([\w-]{1,32}):`)

// Decode decodes a stored value. The result shares no memory with value. Decode returns
// ErrNotKubernetes, an *EncryptedError, or another error if the object is damaged, too large or of an
// unknown kind.
func Decode(value []byte, o Options) (*Object, error) {
	if m := encrypted.FindSubmatch(value); m != nil {
		return nil, &EncryptedError{Provider: string(m[1])}
	}
	var (
		d      = decoder{maxValues: cmp.Or(o.MaxValues, MaxValues)}
		object Object
		tree   any
		err    error
	)
	switch {
	case bytes.HasPrefix(value, []byte(protobufPrefix)):
		object.Encoding = "protobuf"
		tree, err = d.protobuf(value[len(protobufPrefix):])
	case bytes.HasPrefix(value, []byte(cborPrefix)):
		object.Encoding = "cbor"
		tree, err = d.cbor(value, 0)
	case isJSONObject(value):
		object.Encoding = "json"
		tree, err = d.json(value, 0)
	}
	if err != nil {
		return nil, fmt.Errorf("%s of Kubernetes: %w", object.Encoding, err)
	}
	object.Fields, _ = tree.(map[string]any)
	object.APIVersion, _ = object.Fields["apiVersion"].(string)
	object.Kind, _ = object.Fields["kind"].(string)
	if object.APIVersion == "" || object.Kind == "" {
		return nil, ErrNotKubernetes
	}
	object.UnknownFields = d.unknownFields
	if entries, ok := object.metadata()["managedFields"].([]any); ok && !o.ManagedFields {
		object.ManagedFields = len(entries)
		delete(object.metadata(), "managedFields")
	}
	if object.APIVersion == "v1" && object.Kind == "Secret" && !o.SecretData {
		object.hideSecret()
	}
	return &object, nil
}

// SetResourceVersion sets metadata.resourceVersion, which is not stored: the API server takes it from
// the revision in which the key was last modified.
func (o *Object) SetResourceVersion(modRevision int64) {
	if m := o.metadata(); m != nil {
		m["resourceVersion"] = fmt.Sprint(modRevision)
	}
}

// metadata returns the object's metadata, or nil if it has none.
func (o *Object) metadata() map[string]any {
	m, _ := o.Fields["metadata"].(map[string]any)
	return m
}

// secretAnnotations lists the annotations in which kubectl, kapp and OpenShift repeat a Secret's data.
var secretAnnotations = []string{
	"kubectl.kubernetes.io/last-applied-configuration",
	"kapp.k14s.io/original",
	"openshift.io/token-secret.value",
}

func (o *Object) hideSecret() {
	hide := func(in map[string]any, name string, isBase64 bool) {
		if in[name] == nil {
			return
		}
		datum := fmt.Sprint(in[name])
		size := len(datum)
		if isBase64 {
			size = len(strings.TrimRight(datum, "=")) * 3 / 4
		}
		in[name] = fmt.Sprintf("(hidden, %d B)", size)
		o.SecretHidden = true
	}
	for _, field := range []string{"data", "stringData"} {
		data, ok := o.Fields[field].(map[string]any)
		if !ok {
			hide(o.Fields, field, false)
		}
		for name := range data {
			hide(data, name, field == "data")
		}
	}
	annotations, _ := o.metadata()["annotations"].(map[string]any)
	for _, name := range secretAnnotations {
		hide(annotations, name, false)
	}
}
