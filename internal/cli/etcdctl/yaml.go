package etcdctl

import (
	"errors"
	"fmt"
	"io"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.yaml.in/yaml/v2"

	"keelson/internal/base/safetext"
	"keelson/internal/frontend/kubetypes"
)

// yamlPrinter prints the result of get, with one YAML document per key.
type yamlPrinter struct{ out io.Writer }

func (p *yamlPrinter) print(a result) error {
	get, ok := a.(getResult)
	if !ok {
		return notSupported("yaml")
	}
	separator := ""
	for _, kv := range get.resp.Kvs {
		document, err := objectYAML(kv, get.managedFields)
		if err != nil {
			if document, err = pairYAML(kv, err); err != nil {
				return err
			}
		}
		if _, err := io.WriteString(p.out, separator+document); err != nil {
			return err
		}
		separator = "---\n"
	}
	return nil
}

// objectYAML formats a Kubernetes object as kubectl would, preceded by a comment with its key.
func objectYAML(kv *mvccpb.KeyValue, managedFields bool) (string, error) {
	o, err := kubetypes.Decode(kv.Value, kubetypes.Options{ManagedFields: managedFields, SecretData: true})
	if err != nil {
		return "", err
	}
	o.SetResourceVersion(kv.ModRevision)
	comment := "# " + safetext.Key(kv.Key) + "\n"
	if o.UnknownFields > 0 {
		comment += fmt.Sprintf("# incomplete: omitted fields from another Kubernetes release (%d)\n", o.UnknownFields)
	}
	text, err := o.YAML()
	return comment + string(text), err
}

// pairYAML formats a key and its raw value. The why argument is the error that objectYAML returned for the pair.
func pairYAML(kv *mvccpb.KeyValue, why error) (string, error) {
	pair := yaml.MapSlice{
		{Key: "key", Value: string(kv.Key)}, // the library writes !!binary if it is not UTF-8
		{Key: "create_revision", Value: kv.CreateRevision},
		{Key: "mod_revision", Value: kv.ModRevision},
		{Key: "version", Value: kv.Version},
	}
	if kv.Lease != 0 {
		pair = append(pair, yaml.MapItem{Key: "lease", Value: fmt.Sprintf("%016x", kv.Lease)})
	}
	if len(kv.Value) > 0 {
		pair = append(pair, yaml.MapItem{Key: "value", Value: string(kv.Value)})
	}
	text, err := yaml.Marshal(pair)
	if errors.Is(why, kubetypes.ErrNotKubernetes) {
		return string(text), err
	}
	return fmt.Sprintf("# %v\n%s", why, text), err
}
