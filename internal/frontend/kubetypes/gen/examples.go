package main

import (
	"encoding/base64"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/runtime/serializer/cbor"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"sigs.k8s.io/yaml"
)

// writeExamples rewrites each NAME.yaml in testdata as kubectl would print it. It also writes NAME.base64, which
// holds the object as the API server stores it, with one line for each encoding.
func writeExamples(s *runtime.Scheme) {
	for _, name := range must(filepath.Glob("../testdata/*.yaml")) {
		object := must(runtime.Decode(serializer.NewCodecFactory(s).UniversalDeserializer(), must(os.ReadFile(name))))
		var lines []byte
		for _, value := range [][]byte{
			must(runtime.Encode(protobuf.NewSerializer(s, s), object)),
			must(json.Marshal(object)),
			must(runtime.Encode(cbor.NewSerializer(s, s), object)),
		} {
			lines = append(base64.StdEncoding.AppendEncode(lines, value), '\n')
		}
		check(os.WriteFile(name, must(yaml.Marshal(object)), 0o644))
		check(os.WriteFile(strings.TrimSuffix(name, "yaml")+"base64", lines, 0o644))
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
