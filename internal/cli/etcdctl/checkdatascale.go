package etcdctl

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// datascaleLoads returns the number of key-value pairs and of clients for a workload size.
func datascaleLoads(name string) (pairs, clients int) {
	switch name {
	case "m":
		return 100_000, 200
	case "l":
		return 1_000_000, 500
	case "xl":
		return 3_000_000, 1000
	}
	return 10_000, 50
}

const (
	datascaleKeyBytes   = 512
	datascaleValueBytes = 512
)

func checkDatascaleCommand(c *ctl) *cobra.Command {
	cmd := c.loadCommand(
		"datascale [options]",
		"Measures how much memory a server needs for many keys",
		"/etcdctl-check-datascale/",
		c.checkDatascale,
	)
	cmd.Long = `Writes many keys and reports how much the memory usage of the first endpoint
grew, according to its metrics.`
	return cmd
}

func (c *ctl) checkDatascale(cmd *cobra.Command, f *checkFlags, loadName string) error {
	pairs, count := datascaleLoads(loadName)
	clients, cfg, err := c.connectMany(cmd, count)
	if err != nil {
		return err
	}
	ctx := context.Background()
	used, err := prefixInUse(ctx, clients[0], f.prefix)
	if err != nil {
		return err
	}
	if used {
		return failf(exitInput, "prefix %q has keys. Delete with etcdctl del --prefix %s first", f.prefix, f.prefix)
	}
	before, err := c.residentMemory(cfg)
	if err != nil {
		return c.memoryUnread(err, "before")
	}

	fmt.Fprintf(
		c.Stdout,
		"Start data scale check for work load [%d key-value pairs, %d bytes per key-value, %d concurrent clients].\n",
		pairs,
		datascaleKeyBytes+datascaleValueBytes,
		count,
	)
	l := load{
		clients:    clients,
		clock:      c.Clock,
		prefix:     f.prefix,
		keyBytes:   datascaleKeyBytes,
		valueBytes: datascaleValueBytes,
	}
	bar := c.startBar(pairs, func() int { return int(l.done.Load()) })
	stats := l.run(ctx, &countedPace{left: pairs})
	bar.finish()
	after, memoryErr := c.residentMemory(cfg)

	deleted, err := clients[0].Delete(ctx, f.prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	if memoryErr != nil {
		return c.memoryUnread(memoryErr, "after")
	}
	if f.autoCompact {
		if err := c.checkCompact(clients[0], deleted.Header.Revision); err != nil {
			return err
		}
	}
	if f.autoDefrag {
		if err := c.checkDefragment(clients[0]); err != nil {
			return err
		}
	}
	if !printLoadErrors(c.Stdout, &stats) {
		return silent(exitError)
	}
	fmt.Fprintf(c.Stdout, "PASS: Approximate system memory used : %.2f MB.\n", (after-before)/(1<<20))
	return nil
}

func (c *ctl) memoryUnread(reason error, when string) error {
	fmt.Fprintf(c.Stdout, "%v\nFAIL: Could not read %s %s the put operations.\n", reason, memoryMetric, when)
	return silent(exitError)
}

const (
	memoryMetric    = "process_resident_memory_bytes"
	metricsMaxBytes = 64 << 20 // a server's metrics have well under one MiB
)

// residentMemory returns the resident memory size of the first endpoint, according to its metrics.
func (c *ctl) residentMemory(cfg clientv3.Config) (bytes float64, err error) {
	url := cfg.Endpoints[0] + "/metrics"
	if !strings.HasPrefix(url, "http://") && !strings.HasPrefix(url, "https://") {
		url = "http://" + url
	}
	client := http.Client{Transport: c.HTTP}
	if c.HTTP == nil {
		transport := &http.Transport{TLSClientConfig: cloneTLS(cfg.TLS)}
		defer transport.CloseIdleConnections()
		client.Transport = transport
	}
	resp, err := client.Get(url)
	if err != nil {
		return 0, fmt.Errorf("fetch error: %w", err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, metricsMaxBytes))
	if err != nil {
		return 0, fmt.Errorf("fetch error: reading %s: %w", url, err)
	}
	for line := range strings.Lines(string(text)) {
		if value, found := strings.CutPrefix(line, memoryMetric); found {
			bytes, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil {
				return 0, fmt.Errorf("parse error: %w", err)
			}
			return bytes, nil
		}
	}
	return 0, fmt.Errorf("could not find: %s", memoryMetric)
}

// cloneTLS copies the configuration, because the transport changes it.
func cloneTLS(cfg *tls.Config) *tls.Config {
	if cfg == nil {
		return nil
	}
	return cfg.Clone()
}
