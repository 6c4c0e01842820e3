package k8sdata

import (
	"compress/gzip"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"testing"

	"keelson/internal/base/vfs"
)

// Open returns the decompressed content of a file. It looks in $KEELSON_TESTDATA, or else in shared/data
// below each parent directory. Without the file the test is skipped, or fails if
// $KEELSON_REQUIRE_TESTDATA is set.
func Open(t testing.TB, name string) io.Reader {
	t.Helper()
	places := []string{os.Getenv("KEELSON_TESTDATA")}
	if places[0] == "" {
		places = nil
		for at, err := os.Getwd(); err == nil && at != filepath.Dir(at); at = filepath.Dir(at) {
			places = append(places, filepath.Join(at, "shared", "data"))
		}
	}
	for _, dir := range places {
		f, err := vfs.OS{}.Open(filepath.ToSlash(filepath.Join(dir, name)))
		if errors.Is(err, os.ErrNotExist) {
			continue
		} else if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() }) // it was only read
		z, err := gzip.NewReader(io.NewSectionReader(f, 0, math.MaxInt64))
		if err != nil {
			t.Fatal(err)
		}
		return z
	}
	const why = "the Kubernetes data is not there: name its directory in KEELSON_TESTDATA"
	if os.Getenv("KEELSON_REQUIRE_TESTDATA") != "" {
		t.Fatal(why)
	}
	t.Skip(why)
	return nil
}
