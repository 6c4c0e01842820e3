package proc

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
)

// BuildPeer is the flag value that asks for etcd to be built from source.
const BuildPeer = "build"

// Peer returns the etcd binary to compare with. If name is BuildPeer, Peer builds the binary from the given
// module and puts it in dir.
func Peer(ctx context.Context, name, module, dir string) (string, error) {
	if name != BuildPeer {
		return name, nil
	}
	bin := filepath.Join(dir, "etcd")
	cmd := exec.CommandContext(ctx, "go", "build", "-o", bin, "./etcdref")
	cmd.Dir = module
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build etcd: %w\n%s", err, out)
	}
	return bin, nil
}
