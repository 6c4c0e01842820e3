package kubetypes

import (
	"fmt"

	"go.yaml.in/yaml/v2"
)

// YAML returns the object as `kubectl get -o yaml` prints it, with control characters escaped. It fails
// if the output exceeds 16 MiB. Encoding the largest object that Decode accepts takes about 200 MB, so a
// server must limit concurrent calls.
func (o *Object) YAML() ([]byte, error) {
	var out boundedBuffer
	e := yaml.NewEncoder(&out)
	if err := e.Encode(o.Fields); err != nil {
		return nil, err
	}
	err := e.Close()
	return out, err
}

// boundedBuffer is needed because indentation can make YAML hundreds of times larger than its value.
type boundedBuffer []byte

func (b *boundedBuffer) Write(p []byte) (int, error) {
	if len(*b)+len(p) > maxYAMLBytes {
		return 0, fmt.Errorf("%w: more than %d MiB", errTooLarge, maxYAMLBytes>>20)
	}
	*b = append(*b, p...)
	return len(p), nil
}
