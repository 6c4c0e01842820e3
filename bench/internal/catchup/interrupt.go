package catchup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"keelson/bench/internal/proc"
)

// interrupt repeatedly kills the receiver or the sender during a transfer, and restarts it immediately. Each
// time, a new transfer must begin automatically.
func (t *trial) interrupt(ctx context.Context) error {
	for i := range t.o.kills {
		if err := t.awaitMiddle(ctx); err != nil {
			return err
		}
		victim := away
		if t.o.killSender && i%2 == 1 {
			victim = t.leader
		}
		proc.Progress("killing member %d", victim+1)
		if err := t.cluster.Members[victim].Kill(); err != nil {
			return err
		}
		if err := t.cluster.Relaunch(victim); err != nil {
			return err
		}
		if err := t.awaitBeginning(ctx); err != nil {
			return err
		}
		if victim == away {
			continue
		}
		if err := t.awaitSender(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitMiddle waits until the member has received some segments of a snapshot.
func (t *trial) awaitMiddle(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Minute, errors.New("no transfer began within two minutes"))
	defer cancel()
	for len(t.received()) < 3 {
		if err := sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// awaitBeginning waits until the files of the interrupted transfer are deleted.
func (t *trial) awaitBeginning(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(
		ctx,
		time.Minute,
		errors.New("the files of an interrupted transfer are still there after a minute"),
	)
	defer cancel()
	for len(t.received()) >= 3 {
		if err := sleep(ctx, 5*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// awaitSender waits until one of the other members leads.
func (t *trial) awaitSender(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("no leader for a minute"))
	defer cancel()
	for {
		for i := range away {
			s, err := t.cluster.Status(ctx, i)
			if err == nil && s.Leader == s.Header.MemberId {
				t.leader = i
				return nil
			}
		}
		if err := sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

// received returns the segments of the snapshots that the member has received or is receiving.
func (t *trial) received() []string {
	segments, _ := filepath.Glob(filepath.Join(t.stateDir(), "revlog-*", "*.seg"))
	return segments
}

func (t *trial) stateDir() string {
	return filepath.Join(t.cluster.Members[away].Dir, "data", "member")
}

// rubbish checks that only one of the received snapshots remains on disk. Deleting the old snapshot may take a
// moment.
func (t *trial) rubbish(ctx context.Context, name string) error {
	if name != "keelson" {
		return nil // the check is for Keelson's files only
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	for {
		entries, err := os.ReadDir(t.stateDir())
		if err != nil {
			return err
		}
		var logs []string
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), "revlog") {
				logs = append(logs, e.Name())
			}
		}
		if len(logs) == 1 {
			fmt.Printf("  %-26s nothing\n", "left of earlier states")
			return nil
		}
		if sleep(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("the member has %v", logs)
		}
	}
}
