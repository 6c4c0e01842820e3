package compare

import "context"

// metric is the name of a measurement, including its unit. Lower is better for every metric except rates.
type metric string

const (
	rate      metric = "ops/s"
	p50       metric = "p50 ms"
	p99       metric = "p99 ms"
	p999      metric = "p99.9 ms"
	cpu       metric = "CPU us/op"
	client    metric = "client us/op"
	anonymous metric = "anon MB"
	resident  metric = "RSS MB"
	written   metric = "device B/op"

	// Only some workloads have these.
	failed      metric = "failed requests"
	growth      metric = "RSS growth MB"
	anonGrowth  metric = "anon growth MB"
	quietP50    metric = "quiet p50 ms"
	quietP99    metric = "quiet p99 ms"
	timesQuiet  metric = "p99 / quiet p99"
	seconds     metric = "seconds"
	putP99      metric = "put p99 ms"
	megabytes   metric = "MB/s"
	restarted   metric = "restart s"
	grantCPU    metric = "CPU us/grant"
	disk        metric = "disk MB"
	responses   metric = "responses"
	cpuSeconds  metric = "CPU s"
	deviceMB    metric = "device MB"
	updateP99   metric = "update p99 ms"
	getP99      metric = "get p99 ms"
	listSeconds metric = "list s"
)

// columns are the metrics in the table, in their order.
var columns = []metric{rate, p50, p99, p999, cpu, client, anonymous, resident, written}

// moreIsBetter reports whether a metric is a rate.
func (m metric) moreIsBetter() bool { return m == rate || m == megabytes }

// turn holds the results of one turn of one system.
type turn map[metric]float64

// work is one workload.
type work struct {
	name   string
	per    string // what one operation is called; empty means "request"
	rounds int    // maximum number of rounds; 0 means no limit
	run    func(ctx context.Context, s *system) (turn, error)
	goals  []goal
	// oneClient means that the workload is not repeated through clientv3, either because it already
	// uses clientv3 or because the client does not matter.
	oneClient bool
}

// goal is a limit for the ratio of Keelson's figure to etcd's, or for the figure itself.
type goal struct {
	of       metric
	bound    float64 // the upper limit, or the lower limit for a rate
	absolute bool
}

// stage is a pair of clusters with the same data.
type stage struct {
	name    string
	members int
	fill    func(ctx context.Context, s *system) error
	works   []work
}

// stages returns all stages for the given options.
func stages(o *options) []stage {
	all := []stage{kubernetesStage(o)}
	all = append(all, keyStages(o)...)
	all = append(all, listStage(o), watchStage(o), leaseStage(o), deleteStage(o), upkeepStage(o))
	all = append(all, bigStages(o)...)
	return append(all, threeStage(o))
}

// counts returns the numbers of clients to use for loads that run at several concurrency levels.
func (o *options) counts() []int {
	if o.clients > 0 {
		return []int{o.clients}
	}
	return []int{1, 64, 1000}
}

// sizes returns the value sizes to use for loads that run with several sizes.
func (o *options) sizes() []int {
	if o.value > 0 {
		return []int{o.value}
	}
	return []int{256, 1024, 16384}
}
