package opssvc

import (
	"context"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/server/caller"
	"keelson/internal/state/timeline"
	"keelson/internal/storage/checkpoint"
)

// SectionTimes names the optional checkpoint section that holds the Timeline.
const SectionTimes = "times"

// maxNotePause is the longest pause between two points after which the member trusts its revision to be current.
const maxNotePause = 5 * timeline.Step

// RunTimeline fills the Timeline until the member stops.
func (s *Service) RunTimeline() {
	select {
	case <-s.cfg.Ready: // until then, the revision may be stale
	case <-s.cfg.Life.Done():
		return
	}
	t := s.cfg.Clock.NewTicker(timeline.Step)
	defer t.Stop()
	var last time.Time
	for {
		s.cfg.Guard.Run("timeline", func() {
			// A member that was paused or cut off has a stale revision, which must not be given the current time.
			interrupted := !last.IsZero() && s.cfg.Clock.Now().Sub(last) > maxNotePause
			if !last.IsZero() && !s.cfg.Member.HasLeader() || interrupted && !s.cfg.CatchUp() {
				return
			}
			v := s.cfg.KV.View()
			revision := v.Revision()
			v.Release()
			last = s.cfg.Clock.Now() // after the revision, so that a time never selects a later write
			s.times.Note(last, revision)
		})
		select {
		case <-t.C():
		case <-s.cfg.Life.Done():
			return
		}
	}
}

// RestoreTimes loads the Timeline from a checkpoint. The Timeline is only informational, so malformed data is
// ignored.
func (s *Service) RestoreTimes(sections []checkpoint.Section) {
	for _, sec := range sections {
		if sec.Name == SectionTimes {
			_ = s.times.Restore(sec.Data)
		}
	}
}

// TimesSection returns the Timeline as a checkpoint section.
func (s *Service) TimesSection() checkpoint.Section {
	return checkpoint.Section{Name: SectionTimes, Data: s.times.AppendTo(nil)}
}

// RevisionAt implements rpc.Operations.
func (s *Service) RevisionAt(
	ctx context.Context,
	r *keelsonv1.RevisionAtRequest,
) (*keelsonv1.RevisionAtResponse, error) {
	if err := s.cfg.Callers.CheckKnown(ctx); err != nil {
		return nil, err
	}
	v := s.cfg.KV.View()
	defer v.Release()
	out := &keelsonv1.RevisionAtResponse{CompactRevision: max(v.CompactRevision(), 0)}
	if first, _ := s.times.At(time.Time{}); first.Revision > 0 {
		out.OldestUnixMs = first.Time.UnixMilli()
	}
	if p, ok := s.times.When(out.CompactRevision); ok {
		out.CompactUnixMs = p.Time.UnixMilli()
	}
	p, ok := s.times.At(time.UnixMilli(r.UnixMs))
	if r.Revision > 0 {
		p, ok = s.times.When(r.Revision)
	}
	if ok {
		out.Revision, out.UnixMs = p.Revision, p.Time.UnixMilli()
	}
	return out, nil
}

const (
	// maxHistory is the maximum number of versions that History returns.
	maxHistory = 1000
	// versionBytes estimates the memory for one version while the response is built and encoded.
	versionBytes = 128
)

// History implements rpc.Operations.
func (s *Service) History(ctx context.Context, r *keelsonv1.HistoryRequest) (*keelsonv1.HistoryResponse, error) {
	if len(r.Key) == 0 {
		return nil, errs.ErrEmptyKey
	}
	who, err := s.cfg.Callers.Of(ctx)
	if err == nil {
		err = who.CheckRead(base.KeyRange{Key: r.Key})
	}
	if err != nil {
		return nil, err
	}
	limit := int(r.Limit)
	if limit <= 0 || limit > maxHistory {
		limit = maxHistory
	}
	if err := caller.Hold(ctx, limit*versionBytes); err != nil {
		return nil, err
	}
	v, err := s.cfg.ViewFor(who)
	if err != nil {
		return nil, err
	}
	defer v.Release()
	now := s.cfg.Clock.Now()
	noted, _ := s.times.At(now)
	out := &keelsonv1.HistoryResponse{Revision: v.Revision()}
	for _, k := range v.KeyHistory(r.Key, limit) {
		version := &keelsonv1.KeyVersion{Revision: k.Revision, Deleted: k.Deleted}
		if p, ok := s.times.When(k.Revision); ok {
			version.UnixMs = p.Time.UnixMilli()
		} else if k.Revision > noted.Revision {
			version.UnixMs = now.UnixMilli()
		}
		out.Versions = append(out.Versions, version)
	}
	return out, nil
}
