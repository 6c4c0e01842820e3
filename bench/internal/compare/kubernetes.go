package compare

import (
	"context"
	"errors"

	"keelson/bench/internal/kube"
	"keelson/bench/internal/load"
)

// kubernetesPeriods is the number of lists and compactions in a turn.
const kubernetesPeriods = 5

// kubernetes runs the load of package kube, by default at its full size.
type kubernetes struct{ kube.Size }

func kubernetesStage(o *options) stage {
	k := kubernetes{kube.Scaled(o.scale)}
	// If the first workload was not selected, the next selected workload loads the cluster.
	loaded := func(run func(context.Context, *system) (turn, error)) func(context.Context, *system) (turn, error) {
		return func(ctx context.Context, s *system) (turn, error) {
			have, err := s.count(ctx, kube.PodPrefix)
			if err == nil && have == 0 {
				_, err = k.load(ctx, s)
			}
			if err != nil {
				return nil, err
			}
			return run(ctx, s)
		}
	}
	goals := []goal{{of: cpu, bound: 1. / 3}, {of: written, bound: 1}}
	return stage{name: "kubernetes", works: []work{
		{name: "load", per: "object", rounds: 1, oneClient: true, goals: goals, run: k.load},
		{name: "running", rounds: 3, oneClient: true, goals: goals, run: loaded(k.running)},
		{
			name:      "restart",
			per:       "restart",
			rounds:    3,
			oneClient: true,
			run: loaded(func(ctx context.Context, s *system) (turn, error) {
				return s.killed(ctx, kube.PodPrefix, k.Pods)
			}),
		},
	}}
}

// load creates all objects.
func (k kubernetes) load(ctx context.Context, s *system) (turn, error) {
	ctx, cancel := context.WithTimeout(ctx, stuckLimit)
	defer cancel()
	w, err := kube.Connect(s.cluster.Members, k.Size)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	m := &meter{s: s}
	if err := m.edge(); err != nil {
		return nil, err
	}
	if err := errors.Join(w.Create(ctx), m.edge()); err != nil {
		return nil, err
	}
	return m.totals(int64(k.Pods + k.Nodes))
}

// running measures the steady state. The latency columns show node lease updates.
func (k kubernetes) running(ctx context.Context, s *system) (turn, error) {
	ctx, cancel := context.WithTimeout(ctx, kubernetesPeriods*k.Period+stuckLimit)
	defer cancel()
	w, err := kube.Connect(s.cluster.Members, k.Size)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	m := &meter{s: s}
	if err := errors.Join(w.Resume(ctx), m.edge()); err != nil {
		return nil, err
	}
	res, err := w.Run(ctx, kubernetesPeriods)
	if err := errors.Join(err, m.edge()); err != nil {
		return nil, err
	}
	t, err := m.totals(res.Renewals.N() + res.Updates.N() + res.Gets.N())
	t.latency(&res.Renewals)
	t[updateP99] = load.Ms(res.Updates.Quantile(0.99))
	t[getP99] = load.Ms(res.Gets.Quantile(0.99))
	t[listSeconds] = res.Lists.Quantile(0.5).Seconds()
	if res.Failures > 0 {
		t[failed] = float64(res.Failures)
	}
	return t, err
}
