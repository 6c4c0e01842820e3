package console

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/diagnosis"
)

// surveyTimeout is how long one endpoint may take for a survey, during which it waits up to two seconds for the others.
const surveyTimeout = 3 * time.Second

// Survey implements Cluster. It asks the current endpoint and those that the client was configured with.
func (r *Remote) Survey(ctx context.Context) (*keelsonv1.SurveyResponse, error) {
	current := r.currentConn().endpoint
	given := slices.DeleteFunc(slices.Sorted(maps.Values(r.given)), func(endpoint string) bool {
		return endpoint == current
	})
	ask := func(ctx context.Context, endpoint string) (*keelsonv1.SurveyResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
		defer cancel()
		return diagnosis.AskGRPC(ctx, endpointConn{r: r, endpoint: endpoint})
	}
	survey, err := diagnosis.Gather(ctx, append([]string{current}, given...), ask)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	return survey, nil
}
