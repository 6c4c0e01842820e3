package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"keelson/bench/internal/lean"
	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// system is Keelson or etcd, with the cluster of the current stage.
type system struct {
	name     string
	bin      string
	settings proc.Settings
	dir      string
	o        *options
	values   *values

	cluster *proc.Cluster
	data    string // directory of the cluster
	made    int    // number of clusters so far
	stage   stage
	turns   int   // number of turns so far, for unique names
	oldRev  int64 // an old revision, from the fill of the stage

	clientv3 bool // this turn uses clientv3 instead of the lean client
	profiled bool // this turn is being profiled, so the server must not be restarted
}

// fresh replaces the cluster by a new one and fills it for the stage.
func (s *system) fresh(ctx context.Context, st stage) error {
	s.close()
	s.stage = st
	s.made++
	s.data = filepath.Join(s.dir, fmt.Sprintf("%s-%d", s.name, s.made))
	c, err := proc.NewCluster(s.bin, s.data, max(st.members, s.o.members), s.settings)
	if err != nil {
		return err
	}
	s.cluster = c
	if err := c.Start(ctx); err != nil {
		return err
	}
	if st.fill == nil {
		return nil
	}
	return st.fill(ctx, s)
}

// close kills the cluster and removes its data.
func (s *system) close() {
	if s.cluster == nil {
		return
	}
	s.cluster.Close()
	s.cluster = nil
	if !s.o.keep {
		os.RemoveAll(s.data)
	}
}

// restart stops the members with a signal and starts them again. It returns how long startup took.
func (s *system) restart(ctx context.Context, sig syscall.Signal) (time.Duration, error) {
	for _, m := range s.cluster.Members {
		if err := m.Signal(sig); err != nil {
			return 0, err
		}
		if err := m.WaitEnded(); err != nil {
			return 0, err
		}
	}
	begin := time.Now()
	err := s.cluster.Start(ctx)
	return time.Since(begin), err
}

func (s *system) addrs() []string {
	var a []string
	for _, m := range s.cluster.Members {
		a = append(a, m.Addr())
	}
	return a
}

// leader returns the address of the leader.
func (s *system) leader(ctx context.Context) (string, error) {
	place, _, err := s.cluster.Leader(ctx)
	if err != nil {
		return "", err
	}
	return s.cluster.Members[place].Addr(), nil
}

// call does one request on a new connection.
func (s *system) call(ctx context.Context, m lean.Method, msg []byte) ([]byte, error) {
	c, err := lean.Dial(ctx, s.addrs()[0])
	if err != nil {
		return nil, err
	}
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { c.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	return c.Call(m, msg)
}

// revision returns the current revision, which is field 3 of a response's header (field 1).
func (s *system) revision(ctx context.Context) (rev int64, err error) {
	b, err := s.call(ctx, rangeMethod, appendRange(nil, rangeOf{key: "x"}))
	if err != nil {
		return 0, err
	}
	err = fields(b, func(field int, _ uint64, header []byte) error {
		if field != 1 {
			return nil
		}
		return fields(header, func(field int, v uint64, _ []byte) error {
			if field == 3 {
				rev = int64(v)
			}
			return nil
		})
	})
	return rev, err
}

// count returns the number of keys with a prefix.
func (s *system) count(ctx context.Context, p string) (n int64, err error) {
	r := prefix(p)
	r.countOnly = true
	b, err := s.call(ctx, rangeMethod, appendRange(nil, r))
	if err != nil {
		return 0, err
	}
	err = fields(b, func(field int, v uint64, _ []byte) error {
		if field == 4 {
			n = int64(v)
		}
		return nil
	})
	return n, err
}

// fill puts the keys 0 to n-1 under a prefix, in transactions.
func (s *system) fill(ctx context.Context, p string, n, size int) (turn, error) {
	const most, clients, conns = 100, 8, 4
	perTxn := max(1, min(most, 512<<10/size))
	var next atomic.Int64
	l := &lean.Closed{Addrs: s.addrs(), Conns: conns, Clients: clients}
	l.Next = func(_ int, b []byte) (lean.Method, int, []byte, bool) {
		from := int(next.Add(int64(perTxn))) - perTxn
		if from >= n {
			return "", 0, b, false
		}
		var key [keyBytes]byte
		for i := from; i < min(from+perTxn, n); i++ {
			b = appendPutOp(b, appendKey(key[:0], p, i), s.values.random(size))
		}
		return txnMethod, 0, b, true
	}
	t, err := s.loaded(ctx, l)
	if err != nil {
		return nil, err
	}
	have, err := s.count(ctx, p)
	if err == nil && have != int64(n) {
		err = fmt.Errorf("%d keys after a fill with %d", have, n)
	}
	return t, err
}

// meter measures the members and the load generator during a turn.
type meter struct {
	s         *system
	began     bool
	members   proc.Sample
	own       time.Duration
	device    int64 // bytes that the block device wrote
	hasDevice bool
	begin     time.Time
	elapsed   time.Duration
}

func (m *meter) edge() error {
	if !m.began {
		m.device, m.hasDevice = proc.DeviceWritten(m.s.dir)
	}
	var sum proc.Sample
	for _, member := range m.s.cluster.Members {
		u, err := member.Used()
		if err != nil {
			return err
		}
		sum = sum.Plus(u)
	}
	own := proc.OwnCPU()
	if !m.began {
		m.began, m.members, m.own, m.begin = true, sum, own, time.Now()
		return nil
	}
	m.members = proc.Sample{CPU: sum.CPU - m.members.CPU}
	m.own, m.elapsed = own-m.own, time.Since(m.begin)
	device, ok := proc.DeviceWritten(m.s.dir)
	m.device, m.hasDevice = device-m.device, m.hasDevice && ok
	return nil
}

// turn returns the usage per operation.
func (m *meter) turn(operations int64) (turn, error) {
	n := float64(max(operations, 1))
	t := turn{
		rate:   float64(operations) / m.elapsed.Seconds(),
		cpu:    load.Us(m.members.CPU) / n,
		client: load.Us(m.own) / n,
	}
	if m.hasDevice {
		t[written] = float64(m.device) / n
	}
	return t, m.s.memory(t)
}

// totals is like the turn method, but also reports total CPU time and bytes written.
func (m *meter) totals(operations int64) (turn, error) {
	t, err := m.turn(operations)
	t[cpuSeconds] = m.members.CPU.Seconds()
	if m.hasDevice {
		t[deviceMB] = load.MB(m.device)
	}
	return t, err
}

// memory adds the memory use of the largest member to the turn's results.
func (s *system) memory(t turn) error {
	for _, member := range s.cluster.Members {
		u, err := member.Sample()
		if err != nil {
			return err
		}
		t[anonymous] = max(t[anonymous], load.MB(u.Anonymous))
		t[resident] = max(t[resident], load.MB(u.Resident))
	}
	return nil
}

// latency adds the quantiles of the latency.
func (t turn) latency(h *load.Histogram) {
	t[p50], t[p99], t[p999] = load.Ms(h.Quantile(0.5)), load.Ms(h.Quantile(0.99)), load.Ms(h.Quantile(0.999))
}

// loaded runs a load for one turn. Each request is one operation.
func (s *system) loaded(ctx context.Context, l *lean.Closed) (turn, error) {
	m := &meter{s: s}
	l.Edge = m.edge
	res, err := s.run(ctx, l)
	if err != nil {
		return nil, err
	}
	return m.requests(res)
}

// requests returns the usage and latency per request of a load.
func (m *meter) requests(res *lean.Result) (turn, error) {
	if res.Completed() == 0 {
		return nil, errors.Join(errors.New("no request succeeded"), res.LastError)
	}
	t, err := m.turn(res.Completed())
	if err != nil {
		return nil, err
	}
	t.latency(res.All())
	if res.Errors > 0 {
		fmt.Printf("  ! %s: %d requests failed, the last with: %v\n", m.s.name, res.Errors, res.LastError)
		t[failed] = float64(res.Errors)
	}
	return t, nil
}
