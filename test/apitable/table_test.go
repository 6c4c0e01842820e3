package apitable

import (
	"os"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	// The server binary is built from the package below. Importing it makes `go test` rerun the tests after
	// the package changes, instead of using a cached result.
	_ "keelson/internal/app"
	"keelson/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// TestTable runs the table against Keelson's real binary, or against the server in
// KEELSON_TABLE_TARGET.
func TestTable(t *testing.T) {
	address := os.Getenv("KEELSON_TABLE_TARGET")
	if address == "" {
		address = startKeelson(t)
	}
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	t.Logf("%d rows", Run(t, conn))
}

// startKeelson builds the binary, starts it with an empty data directory and returns its address. It is killed at
// the end of the test.
func startKeelson(t *testing.T) string {
	t.Helper()
	m := harness.NewMember(t, "m", "--log-outputs=stderr", "--unsafe-no-fsync")
	m.Start()
	return m.ClientAddr
}
