//go:build linux

package pods

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"slices"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// startBucket starts an S3 server that pods can reach and that accepts any credentials. It creates the Secret
// "bucket" with some credentials, and returns the value of --backup-url for an empty bucket.
func (c *testCase) startBucket() (url string) {
	c.t.Helper()
	memory := s3mem.New()
	c.must(memory.CreateBucket("backups"))
	listener, err := net.Listen("tcp", nodeIP+":0")
	c.must(err)
	server := &http.Server{Handler: gofakes3.New(memory).Server(), ErrorLog: log.New(io.Discard, "", 0)}
	go server.Serve(listener)
	c.t.Cleanup(func() { server.Close() })
	c.request(http.MethodPost, c.path("secrets"), `{"metadata": {"name": "bucket"},
		"stringData": {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}}`)
	return "s3://backups/etcd?region=eu-west-1&path-style=true&endpoint=http://" + listener.Addr().String()
}

// awaitBackup waits until the backups contain all of the writes.
func (c *testCase) awaitBackup(writes []write) {
	c.t.Helper()
	want := slices.MaxFunc(writes, func(a, b write) int { return cmp.Compare(a.revision, b.revision) }).revision
	c.eventually("the backups contain the writes", func() error {
		// The command fails until the first backup is complete.
		out, err := c.tryEtcdctl("etcd-0", "backup", "status", "--write-out=json")
		if err != nil {
			return err
		}
		var status struct {
			LogRevision json.Number `json:"log_revision"`
		}
		c.must(json.Unmarshal([]byte(out), &status))
		if saved, _ := status.LogRevision.Int64(); saved < want {
			return fmt.Errorf("the backups end at revision %d, want %d", saved, want)
		}
		return nil
	})
}
