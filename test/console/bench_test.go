package console

import (
	"context"
	"flag"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	keelsonv1 "keelson/api/keelson/v1"
)

var millions = flag.Int("millions", 10, "keys of BenchmarkLargeStore")

// every calls the work function at the given interval until the returned function is called.
func every(t testing.TB, interval time.Duration, work func(i int)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for i, tick := 0, time.Tick(interval); ctx.Err() == nil; i++ {
			work(i)
			select {
			case <-tick:
			case <-ctx.Done():
			}
		}
	})
	return func() { cancel(); running.Wait() }
}

// BenchmarkLargeStore measures the key browser's first page. It also measures 500 puts per second on an
// otherwise idle member, and while five consoles are open, that page is loading, or du is running.
func BenchmarkLargeStore(b *testing.B) {
	m := startCluster(b, plan{settings: settings{"max-txn-ops": 1000, "unsafe-no-fsync": false}})[0]
	var fill errgroup.Group
	fill.SetLimit(4)
	for batch := range *millions * 1000 {
		fill.Go(func() error {
			ops := make([]clientv3.Op, 1000)
			for i := range ops {
				ops[i] = clientv3.OpPut(fmt.Sprintf("tenant-%04d/%08d", batch/10, 1000*batch+i), "v")
			}
			_, err := m.Txn(b.Context()).Then(ops...).Commit()
			return err
		})
	}
	check(b, fill.Wait())
	v, took := newVisitor(b, m.console), map[string][]float64{}
	timed := func(work func()) float64 {
		start := time.Now()
		work()
		return time.Since(start).Seconds() * 1000
	}
	du := func(int) { // a million keys
		if _, err := keelsonv1.NewOperationsClient(
			m.ActiveConnection(),
		).Usage(
			b.Context(),
			&keelsonv1.UsageRequest{Prefix: []byte("tenant-00"), Fresh: true},
		); err != nil {
			b.Error(err)
		}
	}
	consoles := func(i int) { // five tabs showing the Cluster page
		v.post("overview", `{}`)
		v.post([]string{"series", "count", "series"}[i%3], `{}`)
	}
	firstPage := func(int) { v.expect("tree", `{}`, 200) }
	for range 5 {
		took["ms/first-page"] = append(took["ms/first-page"], timed(func() { firstPage(0) }))
		took["ms/du"] = append(took["ms/du"], timed(func() { du(0) }))
		for name, work := range map[string]func(int){
			"quiet":      func(int) {},
			"consoles":   consoles,
			"first-page": firstPage,
			"du":         du,
		} {
			stop, tick, puts := every(b, 400*time.Millisecond, work), time.Tick(2*time.Millisecond), make([]float64, 1000)
			for i := range puts {
				<-tick
				puts[i] = timed(func() { m.put("probe", "v") })
			}
			stop()
			slices.Sort(puts)
			took["ms/put-p99-"+name] = append(took["ms/put-p99-"+name], puts[989])
		}
	}
	for unit, all := range took {
		slices.Sort(all)
		b.ReportMetric(all[len(all)/2], unit)
	}
}

// BenchmarkReadmePictures implements `make -C test screenshots`. Three members with the data of a real control
// plane serve requests for three minutes, so that the plots have something to show.
func BenchmarkReadmePictures(b *testing.B) {
	ms, ctx := startCluster(
		b,
		plan{members: 3, kubernetes: true, settings: settings{"unsafe-no-fsync": false}},
	), b.Context()
	leases := must(ms[0].Get(ctx, "/registry/leases/", clientv3.WithPrefix()))(b).Kvs
	session := must(ms[0].Grant(ctx, 600))(b).ID
	for i, kv := range leases {
		events := ms[i%3].Watch(ctx, string(kv.Key))
		go func() {
			for range events {
			}
		}()
	}
	defer every(b, 50*time.Millisecond, func(i int) { // errors are expected during the leader change
		m, kv := ms[i%3], leases[i%len(leases)]
		for range int(4.5 + math.Sin(float64(i)/230) + math.Sin(float64(i)/71)) {
			_, _ = m.Get(ctx, string(kv.Key))
		}
		_, _ = m.Txn(ctx).Then(clientv3.OpPut(string(kv.Key), string(kv.Value))).Commit()
		if i%3 == 0 {
			_, _ = m.KeepAliveOnce(ctx, session)
		}
	})()
	for minute := range 3 {
		fmt.Println(3-minute, "minutes of load to go")
		<-time.After(time.Minute)
		for _, m := range ms {
			if s := must(m.Status(ctx, m.url))(b); minute == 1 && s.Leader != s.Header.MemberId {
				m.ctl(fmt.Sprintf("move-leader %x --endpoints %s,%s,%s", s.Header.MemberId, ms[0].url, ms[1].url, ms[2].url))
				break
			}
		}
	}
	page := openTab(b, ms[0].console)
	page.shows("Healthy", "Database in use")
	page.screenshot("../../docs/images/console-cluster.png", "light")
	page.look("load")
	pod := must(ms[0].Get(ctx, "/registry/pods/", clientv3.WithPrefix(), clientv3.WithLimit(1)))(b).Kvs[0]
	page.visit("keys?key="+string(pod.Key), "kind: Pod")
	page.until(`document.querySelector('.tree [aria-current]') && !document.querySelector('.loading')`)
	page.screenshot("../../docs/images/console-keys.png", "dark")
	page.visit("space", "configmaps", "127.0.0.1")
	page.look("load-space")
}
