package jsongateway

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"

	keelsonv1 "keelson/api/keelson/v1"
)

// BackupObjects sends one response for each byte of the prefix.
func (*fakeMember) BackupObjects(
	r *keelsonv1.BackupObjectsRequest,
	stream grpc.ServerStreamingServer[keelsonv1.BackupObjectsResponse],
) error {
	for range len(r.Prefix) {
		if err := stream.Send(&keelsonv1.BackupObjectsResponse{}); err != nil {
			return err
		}
	}
	return nil
}

// TestOperationStream checks that a streaming method may send any number of responses.
func TestOperationStream(t *testing.T) {
	_, _, url := newTestGateway(t)
	for want := range 3 {
		request := strings.NewReader(`{"prefix":"` + strings.Repeat("x", want) + `"}`)
		resp, err := http.Post(url+"/keelson/v1/BackupObjects", "application/json", request)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != http.StatusOK || strings.Count(string(body), `"result"`) != want {
			t.Errorf("got status %d, body %q and error %v, want 200 and %d results", resp.StatusCode, body, err, want)
		}
	}
}
