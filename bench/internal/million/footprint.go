package million

import (
	"context"
	"fmt"
	"time"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// PrintFootprint writes keys to a new member, and prints its anonymous memory right afterward, after it has been idle
// for the given time, and after a restart. The keys have 28 bytes and one revision each.
func PrintFootprint(ctx context.Context, dir, bin string, keys int, idle time.Duration) error {
	b, err := start(ctx, dir, bin, keys, 256)
	if err != nil {
		return err
	}
	defer b.close()
	empty, _, err := b.m.Memory()
	if err != nil {
		return err
	}
	restart := func(ctx context.Context) error {
		if err := b.m.Stop(); err != nil {
			return err
		}
		_, err := b.m.Start(ctx)
		return err
	}
	table := fmt.Sprintf("| One member with %d keys | Anonymous MB | Above an empty member, per million keys |\n", keys)
	table += fmt.Sprintf("|---|--:|--:|\n| empty | %.0f | |\n", load.MB(empty))
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"after writing them", b.fill},
		{fmt.Sprintf("%v later", idle), func(ctx context.Context) error { return load.Sleep(ctx, idle) }},
		{"after a restart", restart},
	} {
		if err := step.run(ctx); err != nil {
			return err
		}
		used, _, err := b.m.Memory()
		if err != nil {
			return err
		}
		table += fmt.Sprintf("| %s | %.0f | %.0f |\n", step.name, load.MB(used), load.MB(used-empty)*1e6/float64(keys))
	}
	fmt.Print("\n", table)
	return nil
}

// start starts an empty member and connects to it.
func start(ctx context.Context, dir, bin string, keys, size int) (*bench, error) {
	m, err := proc.New(bin, dir)
	if err != nil {
		return nil, err
	}
	b := &bench{m: m, keys: keys, size: size}
	_, err = m.Start(ctx)
	if err == nil {
		b.c, err = m.Dial()
	}
	if err != nil {
		_ = m.Kill() // the first error says more
		return nil, err
	}
	return b, nil
}

func (b *bench) close() {
	b.c.Close()
	_ = b.m.Kill() // the results do not depend on it
}
