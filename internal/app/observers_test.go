package app

import (
	"errors"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/telemetry/observability"
)

// brokenClock panics when certain functions ask it for the time.
type brokenClock struct {
	clock.Real
	callers []string
}

func (c brokenClock) Now() time.Time {
	pc, _, _, _ := runtime.Caller(1)
	for _, name := range c.callers {
		if strings.Contains(runtime.FuncForPC(pc).Name(), name) {
			panic("bug in " + name)
		}
	}
	return time.Now()
}

func TestBackgroundObserversSurvivePanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := config.Default()
		cfg.DataDir = dataDir
		core, logs := observer.New(zap.ErrorLevel)
		metrics := observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{Logger: zap.New(core)})
		broken := brokenClock{callers: []string{
			"(*Service).countKeys", "(*Member).sample", "(*Meter).rotate", "(*Monitor).poll", "(*Service).RunTimeline",
		}}
		m, err := StartMember(t.Context(), &cfg, Outside{
			FS: memfs.NewMem(), Clock: broken, Logger: zap.NewNop(), Metrics: metrics,
			Rand: rand.New(rand.NewPCG(1, 2)), LockDB: noEtcd, Getenv: keyIn,
		})
		must(t, err)
		defer stopMember(t, m)
		must(t, awaitReady(m))
		pass(usageInterval + time.Minute)
		for _, task := range []string{"usage", "series", "traffic", "health", "timeline"} {
			got := logs.FilterField(zap.String("task", task)).Len()
			if got < 2 {
				t.Errorf("task %s: %d panics were logged, want at least 2 because it runs again", task, got)
			}
		}
		put(t, m, "still", "serving")
	})
}

func TestSecretsInFlagsAreNotLogged(t *testing.T) {
	const secret = "HUNTER2"
	key := "id:" + secret + strings.Repeat("A", 43-len(secret)) + "="
	for _, test := range []struct {
		args    []string
		environ string
	}{
		{args: []string{"--encryption-key", secret}},
		{args: []string{"--encryption-key", "file:keys", key}}, // the second line of $(cat keys)
		{args: []string{"--backup-url=s3://bucket?secret-key=" + secret}},
		{args: []string{"--backup-url=ftp://bucket?secret-key=" + secret}},
		{args: []string{"--backup-key=AGE-SECRET-KEY-" + secret}},
		{args: []string{"--backup-url=file:///backups", "--backup-key=keelson-signing-key:" + secret}},
		{args: []string{"--key-file=-----BEGIN PRIVATE KEY-----\n" + secret + "\n-----END PRIVATE KEY-----"}},
		{args: []string{"--advertise-client-urls=ftp://ann:" + secret + "@host"}},
		{args: []string{"--discovery-endpoints=http://ann:" + secret + "@host:2379"}},
		{environ: "ETCD_ENCRYPTION_KEY=" + secret},
		{environ: "KEELSON_ENCRYPTION_KEY=" + secret},
		{environ: "ETCD_BACKUP_URL=s3://bucket?secret-key=" + secret},
		{environ: "KEELSON_BACKUP_URL=s3://bucket?secret-key=" + secret},
	} {
		p := newProc(test.args...)
		p.sys.Environ = strings.Fields(test.environ)
		p.startErr = errors.New("open " + key + ": no such file") // as for --encryption-key=file:$(cat keys)
		p.run()
		shown := p.stderr.String() + strings.Join(p.args, " ") // the arguments are in /debug/vars
		if strings.Contains(shown, secret) {
			t.Errorf("%v: the secret is shown in\n%.2000s", test, shown)
		}
	}
}
