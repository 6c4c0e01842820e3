//go:build !linux

package pods

import (
	"testing"

	"keelson/test/kubernetes"
)

func TestPods(t *testing.T) { kubernetes.Unavailable(t, "running pods needs Linux") }
