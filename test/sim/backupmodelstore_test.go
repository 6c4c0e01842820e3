package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/backup"
)

// This file has the store of TestBackupModel, and the ways in which the test tampers with it.

const (
	repositoryDir = "/backups"
	repositoryURL = "file://" + repositoryDir
)

// storeFault is the way in which a faultyStore currently misbehaves.
type storeFault string

const (
	storeWorks storeFault = "works"
	storeAway  storeFault = "is unreachable"
	storeFlaky storeFault = "fails one request in four"
	storeSlow  storeFault = "takes seconds for each request"
	storeLies  storeFault = "reports half of its successful changes as failures"
)

var errStoreFault = errors.New("the store has failed")

// faultyStore is the store that the members use. The test's own restores bypass its faults.
type faultyStore struct {
	backup.Store

	mu    sync.Mutex
	rng   *rand.Rand
	fault storeFault
	// versions holds everything that has ever been stored, for replaying it later.
	versions []storedObject
}

type storedObject struct {
	name string
	data []byte
}

func (s *faultyStore) set(f storeFault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = f
}

// begin delays or fails a request. It also returns the error to report if the request changes the store.
func (s *faultyStore) begin(ctx context.Context) (afterChange, err error) {
	s.mu.Lock()
	fault, dice := s.fault, s.rng.IntN(4)
	s.mu.Unlock()
	switch {
	case fault == storeAway, fault == storeFlaky && dice == 0:
		return nil, errStoreFault
	case fault == storeLies && dice < 2:
		return errStoreFault, nil
	case fault == storeSlow:
		passTime(ctx, time.Duration(dice*dice)*700*time.Millisecond)
	}
	return nil, ctx.Err()
}

func (s *faultyStore) Put(ctx context.Context, name string, r io.Reader) (int64, error) {
	data, err := io.ReadAll(r)
	if err != nil {
		return 0, err
	}
	lie, err := s.begin(ctx)
	if err != nil {
		return 0, err
	}
	n, err := s.Store.Put(ctx, name, bytes.NewReader(data))
	if err != nil {
		return 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.versions = append(s.versions, storedObject{name, data})
	return n, lie
}

func (s *faultyStore) Delete(ctx context.Context, name string) error {
	lie, err := s.begin(ctx)
	if err != nil {
		return err
	}
	return errors.Join(s.Store.Delete(ctx, name), lie)
}

func (s *faultyStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if _, err := s.begin(ctx); err != nil {
		return nil, err
	}
	return s.Store.Get(ctx, name)
}

func (s *faultyStore) List(ctx context.Context, prefix string) ([]backup.Object, error) {
	if _, err := s.begin(ctx); err != nil {
		return nil, err
	}
	return s.Store.List(ctx, prefix)
}

// storeOn returns the store in a disk's repository directory, which it creates if necessary.
func (m *backupModel) storeOn(disk *memfs.Mem) backup.Store {
	must(m.t, disk.MkdirAll(repositoryDir))
	store, err := backup.OpenStore(repositoryURL, backup.Outside{FS: disk, Clock: clock.Real{}})
	must(m.t, err)
	return store
}

// objects returns the objects in a repository whose names have the prefix.
func (m *backupModel) objects(disk *memfs.Mem, prefix string) (all []storedObject) {
	listed, err := m.storeOn(disk).List(m.t.Context(), prefix)
	must(m.t, err)
	for _, o := range listed {
		data, err := vfs.ReadFile(disk, path.Join(repositoryDir, o.Name), o.Bytes)
		must(m.t, err)
		if len(data) > 0 && !strings.HasSuffix(o.Name, ".part") {
			all = append(all, storedObject{o.Name, data})
		}
	}
	return all
}

func (m *backupModel) overwrite(disk *memfs.Mem, name string, data []byte) {
	_, err := m.storeOn(disk).Put(m.t.Context(), name, bytes.NewReader(data))
	must(m.t, err)
}

// damageObject deletes or changes the victim in a way that verification must notice, and says what it did.
func (m *backupModel) damageObject(disk *memfs.Mem, victim storedObject) string {
	other := pick(m.rng, m.objects(disk, ""))
	switch kind := m.rng.IntN(5); {
	case kind == 0:
		must(m.t, m.storeOn(disk).Delete(m.t.Context(), victim.name))
		return "deleted " + victim.name
	case kind == 1:
		size := m.rng.IntN(len(victim.data))
		m.overwrite(disk, victim.name, victim.data[:size])
		return fmt.Sprintf("truncated %s to %d bytes", victim.name, size)
	case kind == 2 || bytes.Equal(victim.data, other.data):
		data, at := slices.Clone(victim.data), m.rng.IntN(len(victim.data))
		data[at] ^= 1 << m.rng.IntN(8)
		m.overwrite(disk, victim.name, data)
		return fmt.Sprintf("flipped a bit in byte %d of %s", at, victim.name)
	case kind == 3:
		m.overwrite(disk, victim.name, other.data)
		return fmt.Sprintf("copied %s over %s", other.name, victim.name)
	}
	m.overwrite(disk, victim.name, other.data)
	m.overwrite(disk, other.name, victim.data)
	return fmt.Sprintf("swapped %s and %s", other.name, victim.name)
}

// tamper changes the repository that the members use.
func (m *backupModel) tamper() {
	all := m.objects(m.repository, "")
	if !m.mayTamper || len(all) == 0 {
		return
	}
	m.tampered = true
	if own := m.objects(m.repository, m.generation.String()); len(own) > 0 && m.rng.IntN(3) > 0 {
		all = own
	}
	victim := pick(m.rng, all)
	switch m.rng.IntN(6) {
	case 0:
		m.store.mu.Lock()
		old := pick(m.rng, m.store.versions)
		m.store.mu.Unlock()
		m.overwrite(m.repository, old.name, old.data)
		m.note("replayed an earlier %s", old.name)
	case 1:
		_, rest, _ := strings.Cut(victim.name, "/")
		name := path.Join(pick(m.rng, m.generations).String(), rest)
		m.overwrite(m.repository, name, victim.data)
		m.note("copied %s to %s", victim.name, name)
	case 2:
		m.forge(m.repository)
	default:
		m.note("%s", m.damageObject(m.repository, victim))
	}
}

// forge appends a log file that would be valid if it had the cluster's signature. The forger is given more than a real
// one has, namely the keys from which to compute the digest. The result is false if nothing was forged, which is always
// the case without a key, because such a forgery cannot be detected.
func (m *backupModel) forge(disk *memfs.Mem) bool {
	if m.restoreKey == nil {
		return false
	}
	ctx, repo := m.t.Context(), m.reader(disk)
	g, err := repo.Generation(ctx, m.generation)
	must(m.t, err)
	chain, ok := g.LastChain()
	if !ok {
		return false
	}
	state, err := repo.Open(ctx, g.PointAt(chain.End), memfs.NewMem(), "forging")
	if err != nil {
		return false
	}
	keys := repo.NewDigester()
	must(m.t, state.Content.Records(func(_ base.Revision, tombstone bool, payload []byte) bool {
		var kv mvccpb.KeyValue
		must(m.t, proto.Unmarshal(payload, &kv))
		keys.Add(kv.Key, tombstone, payload)
		return true
	}))
	must(m.t, state.Close())

	to := chain.End
	to.Index++
	to.Revision++
	kv := &mvccpb.KeyValue{Key: []byte("forged"), CreateRevision: to.Revision, ModRevision: to.Revision, Version: 1}
	payload, err := proto.Marshal(kv)
	must(m.t, err)
	keys.Add(kv.Key, false, payload)
	to.Digest = keys.Digest()

	scratch := memfs.NewMem()
	forger := backup.NewRepository(m.storeOn(scratch), m.forgersKey())
	w, _, err := forger.NewWriter(ctx, backup.WriterConfig{Generation: base.Generation{ID: m.generation}})
	must(m.t, err)
	_, err = w.WriteLog(ctx, backup.Segment{From: chain.End, To: to}, func(w *backup.LogWriter) error {
		return w.Record(base.Revision{Main: to.Revision}, false, payload)
	})
	must(m.t, err)
	for _, o := range m.objects(scratch, m.generation.String()+"/log/") {
		m.overwrite(disk, o.name, o.data)
		m.note("forged %s", o.name)
	}
	return true
}

// forgersKey returns either no key, or one that encrypts for the cluster's restore key but signs with another key.
func (m *backupModel) forgersKey() *backup.Key {
	if m.rng.IntN(2) == 0 {
		return nil
	}
	text, _, err := backup.GenerateKeys(nil)
	must(m.t, err)
	recipient := m.memberKeyText[bytes.LastIndex(m.memberKeyText, []byte("\nage1")):]
	disk := memfs.NewMem()
	must(m.t, vfs.WriteFile(disk, "key", slices.Concat(text, recipient)))
	key, err := backup.ReadMemberKey(disk, "key")
	must(m.t, err)
	return key
}

func pick[T any](rng *rand.Rand, from []T) T { return from[rng.IntN(len(from))] }
