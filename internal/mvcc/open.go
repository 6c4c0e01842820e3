package mvcc

import (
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
// It reads no values. An unfinished compaction is continued.
func Open(cfg Config, p Position) (*Store, error) {
	if p.Revision < 1 || p.CompactRev < NeverCompacted {
		return nil, fmt.Errorf("mvcc: impossible position: revision %d, compact revision %d", p.Revision, p.CompactRev)
	}
	hashes, err := DecodeHashes(p.HashCache)
	if err != nil {
		return nil, err
	}
	s := &Store{cfg: cfg, log: cfg.Log, compactRev: p.CompactRev, finished: p.CompactRev, indexLag: -1,
		walks: make(chan struct{}, runtime.GOMAXPROCS(0))}
	last, err := s.openIndex(p)
	if err != nil {
		return nil, err
	}
	s.hashes.Store(newHashCache(cfg.Logger, hashes))
	s.dead = s.died
	s.rev = max(p.Revision, p.CompactRev, p.Scheduled, last)
	if p.Scheduled > p.CompactRev {
		// Part of what the hash covers may be reclaimed already.
		s.schedule(scheduled{at: p.Scheduled, prev: p.CompactRev, hash: false})
	}
	s.installView()
	return s, nil
}

// openIndex rebuilds the index. It returns the main revision of the last record it has read, 0
// if there was none.
func (s *Store) openIndex(p Position) (last int64, err error) {
	if cfg := &s.cfg; cfg.IndexFile != "" {
		last, err := s.loadIndex(p)
		if err == nil {
			return last, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			cfg.Logger.Warn("the index file cannot be used; the index is made of the revision log alone",
				zap.String("file", cfg.IndexFile), zap.Error(err))
			if err := dropIndexFile(cfg); err != nil {
				return 0, err
			}
		}
	}
	vs, err := readVersions(s.log, 0)
	if err != nil {
		return 0, err
	}
	s.tree, err = buildIndex(vs, nil)
	return vs.last(), err
}

// IndexLag returns how many records Open has read in addition to the index file. loaded is
// false if it used no index file.
func (s *Store) IndexLag() (records int64, loaded bool) { return max(s.indexLag, 0), s.indexLag >= 0 }

// dropIndexFile deletes a file that cannot be used, so that it is not tried again when the log
// has changed.
func dropIndexFile(cfg *Config) error {
	if err := cfg.FS.Remove(cfg.IndexFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return cfg.FS.SyncDir(path.Dir(cfg.IndexFile))
}

// loadIndex builds the index from the index file and the records after it. This works only if no
// compaction has started since the file was written, because the records do not show which older
// versions it has dropped. The total number of versions must match the log, which detects a file of
// another history.
func (s *Store) loadIndex(p Position) (last int64, err error) {
	x, err := openIndexFile(s.cfg.FS, s.cfg.IndexFile)
	if err != nil {
		return 0, err
	}
	defer x.close() // read only: the error does not matter
	if x.Revision > p.Revision || x.CompactRev != p.CompactRev || x.CompactRev != p.Scheduled {
		return 0, fmt.Errorf("it is of revision %d, compacted at %d; the checkpoint is of revision %d, compacted at %d and %d",
			x.Revision, x.CompactRev, p.Revision, p.CompactRev, p.Scheduled)
	}
	vs, err := readVersions(s.log, x.Revision)
	if err != nil {
		return 0, err
	}
	st := s.log.Stats()
	if live := st.Records - st.DeadRecords; live != x.Versions+int64(len(vs.all)) {
		return 0, fmt.Errorf("it has %d records up to revision %d, behind which are %d; the revision log has %d",
			x.Versions, x.Revision, len(vs.all), live)
	}
	if s.tree, err = buildIndex(vs, x); err != nil {
		return 0, err
	}
	s.indexLag = int64(len(vs.all))
	s.cfg.Logger.Info("loaded the index file", zap.String("file", s.cfg.IndexFile), zap.Int64("revision", x.Revision),
		zap.Int64("keys", x.Keys), zap.Int64("records-since", s.indexLag))
	return vs.last(), nil
}

// afterMain is after every record of a main revision.
func afterMain(main int64) base.Revision { return base.Revision{Main: main, Sub: math.MaxInt64} }
