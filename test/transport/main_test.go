package transport

import (
	"fmt"
	"os"
	"testing"

	"google.golang.org/grpc/grpclog"

	"keelson/test/harness"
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
		os.Exit(harness.Main(m))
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

func exit(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}
