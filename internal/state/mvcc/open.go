package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"runtime"

	"go.uber.org/zap"

	"keelson/internal/base"
)

// Open opens a store from a log and the position captured with the log's manifest. It rebuilds
// the index from the metadata of the live records, and from the index file if that is usable.
// It reads at most a few values. An unfinished compaction is continued.
func Open(cfg Config, p Position) (*Store, error) {
	if p.Revision < 1 || p.CompactRev < NeverCompacted {
		return nil, fmt.Errorf("mvcc: impossible position: revision %d, compact revision %d", p.Revision, p.CompactRev)
	}
	hashes, err := DecodeHashes(p.HashCache)
	if err != nil {
		return nil, err
	}
	s := &Store{cfg: cfg, log: cfg.Log, compactRev: p.CompactRev, finished: p.CompactRev,
		walks: make(chan struct{}, runtime.GOMAXPROCS(0))}
	last, err := s.openIndex(p)
	if err != nil {
		return nil, err
	}
	s.hashes.Store(newHashCache(cfg.Logger, hashes))
	s.dead = s.died
	s.rev = max(p.Revision, p.CompactRev, p.Scheduled, last)
	if p.Scheduled > p.CompactRev {
		// Some of the records that the hash covers may already have been reclaimed.
		s.schedule(scheduled{at: p.Scheduled, prev: p.CompactRev, hash: false})
	}
	s.installView()
	return s, nil
}

// openIndex rebuilds the index. It returns the main revision of the last record that it read, or 0
// if it read no records.
func (s *Store) openIndex(p Position) (last int64, err error) {
	if cfg := &s.cfg; cfg.IndexFile != "" {
		last, err := s.loadIndex(p)
		if err == nil {
			return last, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			cfg.Logger.Warn("the index file cannot be used; rebuilding the index from the revision log",
				zap.String("file", cfg.IndexFile), zap.Error(err))
			if err := dropIndexFile(cfg); err != nil {
				return 0, err
			}
		}
	}
	runs, err := readRuns(s.log.Metas, 0, cmp.Or(s.cfg.RunBytes, runBytes))
	if err != nil {
		return 0, err
	}
	last, versions := totals(runs)
	s.tree, err = buildIndex(runs, versions)
	return last, err
}

// totals returns the last main revision in the given runs and their total number of versions.
func totals(runs []*indexFile) (last, versions int64) {
	for _, x := range runs {
		last, versions = x.Revision, versions+x.Versions
	}
	return last, versions
}

// LoadedIndex describes the index file that Open used, and returns how many additional records Open had to
// read. Both results are zero if Open did not use an index file.
func (s *Store) LoadedIndex() (file IndexInfo, lag int64) { return s.indexFile, s.indexLag }

// dropIndexFile deletes a file that cannot be used, so that it is not tried again when the log
// has changed.
func dropIndexFile(cfg *Config) error {
	if err := cfg.FS.Remove(cfg.IndexFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return cfg.FS.SyncDir(path.Dir(cfg.IndexFile))
}

// loadIndex builds the index from the index file and the records after it. If a compaction has
// started since the file was written, the log says which of its versions are still live. The total
// number of versions must match the log.
func (s *Store) loadIndex(p Position) (last int64, err error) {
	x, err := openIndexFile(s.cfg.FS, s.cfg.IndexFile)
	if err != nil {
		return 0, err
	}
	defer x.close() // the file was only read, so the error does not matter
	if x.Origin != s.log.Origin() {
		return 0, errors.New("it belongs to another revision log, because the member has received a snapshot")
	}
	if x.Revision > p.Revision || x.CompactRev > p.CompactRev {
		return 0, fmt.Errorf("it is at revision %d, compacted at %d, but the checkpoint is at %d, compacted at %d",
			x.Revision, x.CompactRev, p.Revision, p.CompactRev)
	}
	runs, err := readRuns(s.log.Metas, x.Revision, cmp.Or(s.cfg.RunBytes, runBytes))
	if err != nil {
		return 0, err
	}
	st := s.log.Stats()
	live := st.Records - st.DeadRecords
	last, lag := totals(runs)
	if x.CompactRev < max(p.CompactRev, p.Scheduled) && live-lag < x.Versions {
		x.live = s.log.Live()
	}
	if s.tree, err = buildIndex(append(runs, x), live); err != nil {
		return 0, err
	}
	if x.live != nil && !s.samplesMatch(x) {
		return 0, errors.New("its keys do not match the revision log")
	}
	s.indexFile, s.indexLag = x.IndexInfo, lag
	s.cfg.Logger.Info("loaded the index file", zap.String("file", s.cfg.IndexFile), zap.Int64("revision", x.Revision),
		zap.Int64("keys", x.Keys), zap.Int64("records-since", s.indexLag))
	return last, nil
}

// samplesMatch compares a sample of the loaded index's keys with their records. A matching number of
// live versions proves little, because different data may have had the same revisions.
func (s *Store) samplesMatch(x *indexFile) bool {
	const samples = 16
	root, v := s.tree.Freeze(), s.log.Publish()
	defer v.Release()
	match := true
	for i := 0; i < len(x.blocks) && match; i += len(x.blocks)/samples + 1 {
		root.Scan(x.blocks[i].first, nil, func(key []byte, e Entry) bool {
			if e.Mod.Main > x.Revision {
				return true
			}
			kv, err := v.Local().Get(e.Mod)
			match = err != nil || bytes.Equal(keyOf(kv), key) // damage says nothing about the file
			return false
		})
	}
	return match
}

// afterMain returns a revision that sorts after every record with the given main revision.
func afterMain(main int64) base.Revision { return base.Revision{Main: main, Sub: math.MaxInt64} }
