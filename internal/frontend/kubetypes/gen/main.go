// Gen generates kubernetes.schema for package kubetypes from Kubernetes' Go types. Its tests compare
// that package with Kubernetes' own libraries. `make generate NAME=kubetypes` runs the generator and the tests.
//
// For a new release of Kubernetes, raise the versions in go.mod first.
package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"os"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"

	extensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	extensionsv1beta1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1beta1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	registrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	registrationv1beta1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1beta1"
)

const header = `# Written by "make generate NAME=kubetypes". Do not edit. The format is described in schema.go.
# Names, numbers and types of fields, derived from k8s.io/api, apimachinery, apiextensions-apiserver
# and kube-aggregator %s. Copyright The Kubernetes Authors, Apache License 2.0.
`

func main() {
	all := messages{}
	kinds := map[string]string{}
	for kind, t := range newScheme().AllKnownTypes() {
		if isObject(t) {
			kinds[all.typeName(t)] = fmt.Sprintf(" %s %s", kind.GroupVersion(), kind.Kind)
		}
	}
	build, _ := debug.ReadBuildInfo()
	api := slices.IndexFunc(build.Deps, func(m *debug.Module) bool { return m.Path == "k8s.io/api" })
	text := fmt.Appendf(nil, header, build.Deps[api].Version)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		text = fmt.Appendf(text, "%s%s\n%s", name, kinds[name], all[name])
	}
	check(os.WriteFile("../kubernetes.schema", text, 0o644))
	writeExamples(newScheme())
}

// newScheme returns the built-in kinds.
func newScheme() *runtime.Scheme {
	s := runtime.NewScheme()
	groups := runtime.NewSchemeBuilder(scheme.AddToScheme, extensionsv1.AddToScheme, extensionsv1beta1.AddToScheme,
		registrationv1.AddToScheme, registrationv1beta1.AddToScheme)
	check(groups.AddToScheme(s))
	return s
}

// isObject reports whether t is a stored object, as opposed to a list or options type, which is never stored.
func isObject(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[metav1.Object]())
}

// messages maps each message name to the schema lines for its fields.
type messages map[string]string

// typeName returns the name of a type in the schema, and adds the messages that it needs.
func (all messages) typeName(t reflect.Type) string {
	path := strings.Split(t.PkgPath(), "/")
	pkg := strings.Join(path[max(len(path)-2, 0):], "/")
	_, isMessage := reflect.PointerTo(t).MethodByName("Unmarshal")
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return "*" + all.typeName(t.Elem())
	case reflect.PointerTo(t).Implements(reflect.TypeFor[json.Marshaler]()), isMessage && kind != reflect.Struct:
		return pkg + ":" + t.Name()
	case kind == reflect.Bool, kind == reflect.String:
		return kind.String()
	case kind == reflect.Int32, kind == reflect.Int64:
		return "int"
	case kind == reflect.Float64:
		return "float"
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return "bytes"
	case kind == reflect.Slice:
		return "[]" + all.typeName(t.Elem())
	case kind == reflect.Map:
		return "map:" + all.typeName(t.Elem())
	case kind != reflect.Struct:
		log.Fatalf("the schema has no type for %v", t)
	}
	name := pkg + "." + t.Name()
	if _, ok := all[name]; !ok {
		all[name] = "" // a message may contain itself
		for f := range t.Fields() {
			if f.Type != reflect.TypeFor[metav1.TypeMeta]() { // TypeMeta is stored in the envelope
				line := all.field(f)
				all[name] += line
			}
		}
	}
	return name
}

// field returns the schema line for a field, following the rules of encoding/json.
func (all messages) field(f reflect.StructField) string {
	protobuf, tag := strings.Split(f.Tag.Get("protobuf"), ","), strings.Split(f.Tag.Get("json"), ",")
	if len(protobuf) < 2 {
		log.Fatalf("the field %s %v has no number", f.Name, f.Type)
	}
	option := ""
	switch {
	case f.Anonymous && tag[0] == "":
		option = " inline"
	case slices.Contains(tag, "omitzero"), slices.Contains(tag, "omitempty") && f.Type.Kind() != reflect.Struct:
		option = " omitempty"
	}
	return fmt.Sprintf("\t%s %s %s%s\n", protobuf[1], cmp.Or(tag[0], f.Name), all.typeName(f.Type), option)
}
