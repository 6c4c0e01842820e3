package usage

import (
	"bytes"
	"cmp"

	keelsonv1 "keelson/api/keelson/v1"
)

// NoNamespace is the group of keys without a namespace.
const NoNamespace = "(no namespace)"

// slash separates the parts of Kubernetes keys.
var slash = []byte("/")

// Grouping decides which group a key belongs to.
type Grouping struct {
	prefix, kubernetes, delimiter []byte
	depth                         int
	byKind, byNamespace           bool
}

// NewGrouping returns the Grouping that a request asks for.
func NewGrouping(r *keelsonv1.UsageRequest) Grouping {
	g := Grouping{
		prefix:      r.Prefix,
		kubernetes:  []byte(cmp.Or(r.KubernetesPrefix, "/registry/")),
		delimiter:   []byte(cmp.Or(r.Delimiter, "/")),
		depth:       max(int(r.Depth), 1),
		byNamespace: r.ByNamespace,
	}
	g.byKind = r.Depth <= 0 && bytes.HasPrefix(g.kubernetes, g.prefix)
	return g
}

// Name returns the name of a key's group. The result may be a subslice of the key.
func (g *Grouping) Name(key []byte) []byte {
	_, name, _ := g.group(key)
	return name
}

// Start returns the prefix shared by the keys in the given key's group. The result is a subslice of the key, or
// nil if nothing follows the group's name in the key.
func (g *Grouping) Start(key []byte) []byte {
	start, _, _ := g.group(key)
	return start
}

// group returns the name of the key's group, and a prefix that the adjacent keys of that group share. The
// prefix is nil if the very next key may belong to another group.
func (g *Grouping) group(key []byte) (start, name []byte, kind bool) {
	kubernetes := bytes.HasPrefix(key, g.kubernetes)
	switch {
	case g.byNamespace:
		if !kubernetes {
			return nil, []byte(NoNamespace), false
		}
		at, _ := resource(key, len(g.kubernetes))
		if end := partEnd(key, at, slash); end > at && end < len(key) {
			return key[:end], key[at : end-1], false
		}
		return nil, []byte(NoNamespace), false
	case g.byKind && kubernetes && len(key) > len(g.kubernetes):
		at, name := resource(key, len(g.kubernetes))
		if at == len(key) {
			return nil, name, true
		}
		return key[:at], name, true
	}
	end := len(g.prefix)
	if bytes.HasPrefix(key[end:], g.delimiter) { // "/a/b" has the parts "/a/" and "b"
		end += len(g.delimiter)
	}
	for depth := 0; depth < g.depth && end < len(key); depth++ {
		end = partEnd(key, end, g.delimiter)
	}
	if end == len(key) && !bytes.HasSuffix(key, g.delimiter) {
		return nil, key, false
	}
	return key[:end], key[:end], false
}

// partEnd returns the end of the key component that begins at the given offset, including its delimiter.
func partEnd(key []byte, from int, delimiter []byte) int {
	if i := bytes.Index(key[from:], delimiter); i >= 0 {
		return from + i + len(delimiter)
	}
	return len(key)
}

// resource parses the resource that begins at the given offset in a Kubernetes key. It returns the offset of
// the object's name and the name of the resource.
//
//	pods/NAMESPACE/NAME
//	apiregistration.k8s.io/apiservices/NAME    includes the API group
//	minions/NAME                               nodes
//	services/specs/NAMESPACE/NAME              services
//	services/endpoints/NAMESPACE/NAME          endpoints
func resource(key []byte, from int) (end int, name []byte) {
	end = partEnd(key, from, slash)
	name = bytes.TrimSuffix(key[from:end], []byte("/"))
	if string(name) == "minions" {
		return end, []byte("nodes")
	}
	if end == len(key) || string(name) != "services" && !bytes.Contains(name, []byte(".")) {
		return end, name
	}
	second := partEnd(key, end, slash)
	switch string(key[from:second]) {
	case "services/specs/":
		return second, []byte("services")
	case "services/endpoints/":
		return second, []byte("endpoints")
	}
	return second, bytes.TrimSuffix(key[from:second], []byte("/"))
}

// KindPath returns where Kubernetes stores a kind, relative to its prefix and without a trailing slash. It is the
// inverse of the naming in a UsageGroup.
func KindPath(kind string) string {
	switch kind {
	case "nodes":
		return "minions"
	case "services":
		return "services/specs"
	case "endpoints":
		return "services/endpoints"
	}
	return kind
}
