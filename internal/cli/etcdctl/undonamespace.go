package etcdctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/base/safetext"
	"keelson/internal/frontend/kubetypes"
)

// namespace describes the keys of a Kubernetes namespace. Below the API server's prefix, the keys have these forms:
//
//	namespaces/NS
//	RESOURCE/NS/NAME        built-in resources, whose names have no dot
//	GROUP/RESOURCE/NS/NAME  custom resources, whose groups have a dot; also services/specs and services/endpoints
//
// Cluster-scoped objects have the same forms without NS. Names never contain a slash.
type namespace struct {
	root string // ends with a slash
	name string
}

var namespaceName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?$`)

func newNamespace(etcdPrefix, name string) (namespace, error) {
	if !namespaceName.MatchString(name) {
		return namespace{}, badArguments("%q is not the name of a Kubernetes namespace", name)
	}
	return namespace{kubernetesRoot(etcdPrefix), name}, nil
}

// kubernetesRoot returns the prefix of the keys of an API server with the given --etcd-prefix.
func kubernetesRoot(etcdPrefix string) string {
	return strings.TrimSuffix(path.Join("/", etcdPrefix), "/") + "/"
}

// key returns the key of the Namespace object.
func (n namespace) key() string { return n.root + "namespaces/" + n.name }

// resource returns RESOURCE or GROUP/RESOURCE for an object in the namespace, and "" for any other key.
func (n namespace) resource(key []byte) string {
	rest, ok := strings.CutPrefix(string(key), n.root)
	parts := strings.Split(rest, "/")
	switch {
	case ok && len(parts) == 3 && parts[1] == n.name && !strings.Contains(parts[0], "."):
		return parts[0]
	case ok && len(parts) == 4 && parts[2] == n.name:
		return parts[0] + "/" + parts[1]
	}
	return ""
}

// contains reports whether undo restores the key. Events are left out, because they would lose their expiry.
func (n namespace) contains(key []byte) bool {
	resource := n.resource(key)
	return resource != "" && resource != "events" || string(key) == n.key()
}

// Objects are restored in stages, so that the garbage collector sees each owner before its dependents. It remembers
// deleted owners, and deletes their dependents without checking again.
const (
	stageCustom = iota // custom resources, which often own built-in objects
	stageBuiltIn
	stageOwned // built-in objects that controllers create
	stagePods
	stageNamespace
)

var ownedResources = []string{"controllerrevisions", "endpointslices", "jobs", "replicasets"}

func (n namespace) stage(key []byte) int {
	resource := n.resource(key)
	switch {
	case resource == "":
		return stageNamespace
	case resource == "pods":
		return stagePods
	case slices.Contains(ownedResources, resource):
		return stageOwned
	case strings.Contains(resource, "."):
		return stageCustom
	}
	return stageBuiltIn
}

// sort orders changes by stage. Within a stage, older objects come first, because owners precede their dependents.
func (n namespace) sort(changes []change) {
	slices.SortStableFunc(changes, func(a, b change) int {
		return cmp.Or(
			cmp.Compare(n.stage(a.key), n.stage(b.key)),
			cmp.Compare(a.old.GetCreateRevision(), b.old.GetCreateRevision()),
		)
	})
}

// terminating reports whether an object is known to be marked for deletion. It is false for a value that the API
// server has encrypted, so the restore must not depend on it.
func terminating(kv *mvccpb.KeyValue) bool {
	object, err := kubetypes.Decode(kv.GetValue(), kubetypes.Options{})
	if err != nil {
		return false
	}
	metadata, _ := object.Fields["metadata"].(map[string]any)
	return metadata["deletionTimestamp"] != nil
}

// checkNamespace returns an error unless the namespace was intact in the source.
func (p *putBack) checkNamespace(from past) error {
	n := p.selected.namespace
	old, err := from.values([][]byte{[]byte(n.key())})
	switch {
	case err != nil:
		return err
	case old[0] == nil:
		return fmt.Errorf("namespace %s did not exist at %s; choose another moment", n.name, p.source)
	case terminating(old[0]):
		return fmt.Errorf("namespace %s was already being deleted at %s; choose an earlier moment", n.name, p.source)
	}
	return nil
}

const (
	// cacheDelay is how long the controllers get to see one stage before the next is written.
	cacheDelay = time.Second
	// The restore is complete once the controllers have left the objects alone for quietChecks checks in a row,
	// which are cacheDelay apart. It fails after maxRepairs attempts to put back what they removed.
	quietChecks = 5
	maxRepairs  = 8
	// closedChecks is like quietChecks, for the time before the Namespace object is written.
	closedChecks = 2
	// maxPurges is how often new objects are deleted although no restored object is lost. Objects that keep coming
	// back are wanted, for example because a ReplicaSet was short of pods at the time.
	maxPurges = 2
	// maxReopens is how often undo tries to put back the Namespace object after a failure.
	maxReopens = 3
)

// applyNamespace restores a namespace while its controllers are running.
//
// The API server rejects creations and updates in a namespace that does not exist. The Namespace object is therefore
// written last, when every controller has seen all of its objects and has no reason to create more.
func (p *putBack) applyNamespace(ctx context.Context) (err error) {
	ctx, stop := p.c.catchSignals(ctx)
	defer stop()
	defer func() { err = errors.Join(err, p.reopenNamespace()) }()

	n := p.selected.namespace
	n.sort(p.changes)
	closed, err := p.closeNamespace(ctx)
	if err == nil && !closed {
		err = p.write(ctx, p.changes)
	}
	if err != nil {
		return err
	}
	all := slices.Concat(p.changes, p.intact)
	n.sort(all)
	for rest := all; closed && len(rest) > 0; {
		stage := n.stage(rest[0].key)
		end := slices.IndexFunc(rest, func(ch change) bool { return n.stage(ch.key) != stage })
		if stage == stageNamespace {
			end = len(rest)
			if err := p.settle(ctx, all[:len(all)-end], closedChecks); err != nil {
				return err
			}
		}
		if err := p.write(ctx, rest[:end]); err != nil {
			return err
		}
		rest = rest[end:]
		p.c.sleep(cacheDelay)
	}
	fmt.Fprintln(p.c.Stderr, "checking that the controllers keep the restored objects")
	return p.settle(ctx, all, quietChecks)
}

// recreatesPods reports whether the changes bring back pods or other objects that controllers create. Controllers
// replace such objects faster than undo can write them, unless the namespace is closed.
func (p *putBack) recreatesPods() bool {
	return slices.ContainsFunc(p.changes, func(ch change) bool {
		stage := p.selected.namespace.stage(ch.key)
		return ch.word() == keyDeleted && (stage == stageOwned || stage == stagePods)
	})
}

// removesNamespace reports whether undo will temporarily remove a Namespace object that existed at the comparison.
func (p *putBack) removesNamespace() bool {
	missing := slices.ContainsFunc(p.changes, func(ch change) bool {
		return ch.word() == keyDeleted && string(ch.key) == p.selected.namespace.key()
	})
	return !missing && p.recreatesPods()
}

// closeNamespace deletes the Namespace object if that is necessary, and reports whether the object is absent. A
// terminating object is always deleted, because the namespace controller would keep deleting the restored objects.
func (p *putBack) closeNamespace(ctx context.Context) (bool, error) {
	key := []byte(p.selected.namespace.key())
	current, err := p.values([][]byte{key}, 0)
	if err != nil || current[0] == nil {
		return true, err
	}
	if !terminating(current[0]) && !p.recreatesPods() {
		return false, nil
	}
	// If this process is killed, the next compaction may remove the cluster's last copy of the object.
	p.namespaceFile, err = saveToTempFile("etcdctl-namespace-", p.namespaceObject())
	if err != nil {
		return false, fmt.Errorf("save a copy of the Namespace object (set TMPDIR to a writable directory): %w", err)
	}
	fmt.Fprintf(p.c.Stderr, "removing the Namespace object; if this command is killed, put the object back with: %s\n",
		p.reopenCommand())
	if err := p.write(ctx, []change{{key: key}}); err != nil {
		return false, err
	}
	p.c.sleep(cacheDelay)
	return true, nil
}

// namespaceObject returns the Namespace object of the source. Unlike the current one, it is never terminating.
func (p *putBack) namespaceObject() []byte {
	all := slices.Concat(p.changes, p.intact)
	i := slices.IndexFunc(all, func(ch change) bool { return string(ch.key) == p.selected.namespace.key() })
	return all[i].old.Value // checkNamespace has found the object.
}

func (p *putBack) reopenCommand() string {
	return fmt.Sprintf("etcdctl put %s < %s", p.selected.namespace.key(), p.namespaceFile)
}

// saveToTempFile writes data to a new temporary file, syncs it, and returns its name.
func saveToTempFile(prefix string, data []byte) (string, error) {
	f, err := os.CreateTemp("", prefix)
	if err != nil {
		return "", err
	}
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// reopenNamespace puts back the Namespace object if closeNamespace has removed it and it is still missing. It deletes
// the local copy only when the cluster is known to have the object.
func (p *putBack) reopenNamespace() error {
	if p.namespaceFile == "" {
		return nil
	}
	key := p.selected.namespace.key()
	for attempt := 1; ; attempt++ {
		r, err := withinTimeout(p.c, func(ctx context.Context) (*clientv3.TxnResponse, error) {
			missing := clientv3.Compare(clientv3.CreateRevision(key), "=", 0)
			return p.client.Txn(ctx).If(missing).Then(clientv3.OpPut(key, string(p.namespaceObject()))).Commit()
		})
		if err == nil {
			if r.Succeeded {
				fmt.Fprintln(p.c.Stderr, "put back the Namespace object")
			}
			return os.Remove(p.namespaceFile)
		}
		if attempt == maxReopens {
			return fmt.Errorf("the Namespace object may be missing (%w); put it back with \"%s\"", err, p.reopenCommand())
		}
		p.c.sleep(cacheDelay)
	}
}

// settle puts back the restored objects that controllers remove, and deletes their replacements, until there has been
// nothing to do for the given number of checks.
func (p *putBack) settle(ctx context.Context, restored []change, checks int) error {
	for quiet, repairs, purges := 0, 0, 0; quiet < checks; {
		p.c.sleep(cacheDelay)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		lost, err := p.findLost(restored)
		if err != nil {
			return err
		}
		extra, err := p.findReplacements(restored)
		switch {
		case err != nil:
			return err
		case len(lost) > 0 && repairs == maxRepairs:
			return fmt.Errorf("controllers keep deleting %s, such as %s", countKeys(len(lost)),
				safetext.Key(restored[lost[0]].key))
		case len(lost) > 0:
			repairs++
		case len(extra) > 0 && purges < maxPurges:
			purges++
		default:
			quiet++
			if quiet == checks && len(extra) > 0 {
				fmt.Fprintf(p.c.Stderr, "keeping %s that the controllers created again, such as %s\n",
					countKeys(len(extra)), safetext.Key(extra[0].key))
			}
			continue
		}
		quiet = 0
		fmt.Fprintf(p.c.Stderr, "the controllers removed %s and created %s; reverting that\n",
			countKeys(len(lost)), countKeys(len(extra)))
		fixes := extra
		for _, at := range lost {
			fixes = append(fixes, restored[at])
		}
		if err := p.write(ctx, fixes); err != nil {
			return err
		}
		for i, at := range lost {
			restored[at] = fixes[len(extra)+i]
		}
	}
	return nil
}

// findLost returns the indexes of the restored objects that have since been deleted, replaced or marked for deletion.
// Other updates, such as a new status, are the controllers' normal work.
func (p *putBack) findLost(restored []change) (lost []int, err error) {
	for start := 0; start < len(restored); start += pageValues {
		some := restored[start:min(start+pageValues, len(restored))]
		keys := make([][]byte, len(some))
		for i, ch := range some {
			keys[i] = ch.key
		}
		now, err := p.values(keys, 0)
		if err != nil {
			return nil, err
		}
		for i, ch := range some {
			if ch.old == nil || now[i].GetModRevision() == ch.is || terminating(ch.old) || p.wasSkipped(ch.key) {
				continue
			}
			if now[i] == nil || now[i].CreateRevision > ch.is || terminating(now[i]) {
				lost = append(lost, start+i)
			}
		}
	}
	return lost, nil
}

// findReplacements returns deletions for the pods and other owned objects that controllers have created since the
// comparison, while they saw only some of the restored objects.
func (p *putBack) findReplacements(restored []change) ([]change, error) {
	if !p.flags.deleteNew {
		return nil, nil
	}
	original := map[string]bool{}
	for _, ch := range restored {
		original[string(ch.key)] = ch.old != nil
	}
	n := p.selected.namespace
	var extra []change
	for _, resource := range append(slices.Clone(ownedResources), "pods") {
		keys := p.pages(prefixRange(n.root+resource+"/"+n.name+"/"), 0)
		for {
			kv, err := keys.first()
			if err != nil {
				return nil, err
			}
			if kv == nil {
				break
			}
			if kv.CreateRevision > p.began && !original[string(kv.Key)] {
				extra = append(extra, change{key: kv.Key})
			}
			keys.next()
		}
	}
	return extra, nil
}
