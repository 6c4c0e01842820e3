package snapshot

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"keelson/bench/internal/proc"
)

// fetchCommand is the argument that makes this program act as the downloading client.
const fetchCommand = "fetch-snapshot-of"

// download runs the downloading client and returns the snapshot's size in bytes.
func download(ctx context.Context, url string) (int64, error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	cmd := exec.CommandContext(ctx, self, "snapshot", fetchCommand, url)
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		return 0, fmt.Errorf("download: %w: %s", err, said.String())
	}
	return strconv.ParseInt(strings.TrimSpace(string(out)), 10, 64)
}

// fetch downloads a snapshot, checks it and prints its length. It does not save it.
func fetch(url string) (code int) {
	n, err := fetchAndCheck(url)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	fmt.Println(n)
	return 0
}

func fetchAndCheck(url string) (int64, error) {
	if err := syscall.Setpriority(syscall.PRIO_PROCESS, 0, 19); err != nil {
		return 0, err
	}
	client, err := proc.Dial(url)
	if err != nil {
		return 0, err
	}
	defer client.Close()
	body, err := client.Snapshot(context.Background())
	if err != nil {
		return 0, err
	}
	defer body.Close()
	// The snapshot ends with the SHA-256 of all preceding bytes.
	var (
		digest = sha256.New()
		tail   []byte
		buf    = make([]byte, 256<<10)
		total  int64
	)
	for err == nil {
		var n int
		n, err = body.Read(buf)
		total += int64(n)
		tail = append(tail, buf[:n]...)
		if more := len(tail) - sha256.Size; more > 0 {
			digest.Write(tail[:more])
			tail = append(tail[:0], tail[more:]...)
		}
	}
	if !errors.Is(err, io.EOF) {
		return 0, err
	}
	if !bytes.Equal(digest.Sum(nil), tail) {
		return 0, errors.New("the checksum does not match")
	}
	return total, nil
}
