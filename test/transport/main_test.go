package transport

import (
	"fmt"
	"os"
	"testing"

	"google.golang.org/grpc/grpclog"
)

// These environment variables configure child processes of the test binary.
const (
	roleVariable   = "KEELSON_TRANSPORT_ROLE"   // "server", "h2spec", "other" or nothing: the tests
	serverVariable = "KEELSON_TRANSPORT_SERVER" // serverConfig, JSON
	specVariable   = "KEELSON_TRANSPORT_SPEC"   // arguments of h2spec, JSON
)

func TestMain(m *testing.M) {
	switch role := os.Getenv(roleVariable); role {
	case "":
		grpclog.SetLoggerV2(fatalPanics{})
		os.Exit(runTests(m))
	case "server":
		exit(serveUntilTold())
	case "h2spec":
		exit(visitBySpec())
	case "other":
		exit(callAsOther())
	default:
		exit(fmt.Errorf("unknown role %q", role))
	}
}

// builtDir is the directory of programs that the tests build.
var builtDir string

func runTests(m *testing.M) int {
	var err error
	if builtDir, err = os.MkdirTemp("", "keelson-transport-"); err != nil {
		exit(err)
	}
	defer os.RemoveAll(builtDir)
	return m.Run()
}

func exit(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}
