package etcdctl

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/telemetry/diagnosis"
)

// surveyor asks endpoints for their surveys.
type surveyor struct {
	c   *ctl
	cfg clientv3.Config
	// patient means that the user has set --command-timeout, which then applies to frozen --endpoints too.
	patient bool

	mu       sync.Mutex
	failures map[string]*endpointFailure
}

// gather returns the combined survey, and the failures of the user's endpoints in their order.
func (s *surveyor) gather() (*keelsonv1.SurveyResponse, endpointFailures, error) {
	s.failures = map[string]*endpointFailure{}
	survey, err := diagnosis.Gather(context.Background(), s.cfg.Endpoints, s.ask)
	var failures endpointFailures
	for _, endpoint := range s.cfg.Endpoints {
		if f := s.failures[endpoint]; f != nil {
			failures = append(failures, f)
		}
	}
	return survey, failures, err
}

// ask implements diagnosis.Ask.
func (s *surveyor) ask(ctx context.Context, endpoint string) (*keelsonv1.SurveyResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, s.c.globals.commandTimeout)
	defer cancel()
	survey, err := s.askEndpoint(ctx, endpoint)
	if err == nil {
		return survey, nil
	}
	f, ok := errors.AsType[*endpointFailure](err)
	if !ok {
		f = &endpointFailure{endpoint, noResponse, status.Convert(err).Message()}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures[endpoint] = f
	return nil, errors.New(f.reason)
}

// askEndpoint tries HTTP first, because that works without a quorum and while a member serves no gRPC. etcd, a proxy,
// a port that serves only gRPC and a login with a token all need gRPC.
func (s *surveyor) askEndpoint(ctx context.Context, endpoint string) (*keelsonv1.SurveyResponse, error) {
	client := &controlClient{c: s.c, cfg: s.cfg, heard: map[string]bool{}} // It is not safe for concurrent use.
	if err := s.probe(ctx, client, endpoint); err != nil {
		return nil, err
	}
	var body json.RawMessage
	err := client.call(endpoint, newRequest(ctx, http.MethodPost, control.SurveyPath, nil), &body)
	f, failed := errors.AsType[*endpointFailure](err)
	switch {
	case err == nil:
		survey := &keelsonv1.SurveyResponse{}
		return survey, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(body, survey)
	case ctx.Err() != nil:
		return nil, err
	case failed && (f.kind == notManaged || f.kind == noResponse), isKind(err, control.Denied) && s.cfg.Token != "":
		return s.askGRPC(ctx, endpoint)
	}
	return nil, err
}

// probe returns an error if an endpoint shows no sign of life. A survey can take seconds, because the member waits for
// the others, so its own timeout would be a slow way to notice a frozen process.
func (s *surveyor) probe(ctx context.Context, client *controlClient, endpoint string) error {
	limit, isGiven := s.cfg.DialTimeout, slices.Contains(s.cfg.Endpoints, endpoint)
	if limit <= 0 || isGiven && s.patient {
		return nil
	}
	if !isGiven {
		limit /= 2 // The user has already waited for a member that failed to reach this one.
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// A GET of this path is rejected at once, also by a member that delays other requests until it has a majority.
	_, err := client.exchange(endpoint, newRequest(ctx, http.MethodGet, control.SurveyPath, nil))
	if f, failed := errors.AsType[*endpointFailure](err); failed && (f.kind == notConnected || ctx.Err() != nil) {
		return err
	}
	return nil
}

func (s *surveyor) askGRPC(ctx context.Context, endpoint string) (*keelsonv1.SurveyResponse, error) {
	// gRPC would retry until the deadline, and then not say what was wrong.
	if cause := s.c.cause(ctx, s.cfg.TLS, endpoint); cause != "" {
		return nil, errors.New(cause)
	}
	cfg := s.cfg
	cfg.Endpoints, cfg.Context = []string{endpoint}, ctx
	if s.patient {
		cfg.DialTimeout = s.c.globals.commandTimeout // It also limits the login.
	}
	client, err := clientv3.New(cfg)
	if timedOut(err) && cfg.Username != "" {
		return nil, errors.New("the login timed out, as it does if the cluster has no leader")
	}
	if err != nil {
		return nil, err
	}
	defer client.Close()
	survey, err := diagnosis.AskGRPC(ctx, client.ActiveConnection())
	if errors.Is(rpctypes.Error(err), rpctypes.ErrUserEmpty) {
		return nil, errors.New("authentication is enabled; pass --user")
	}
	return survey, err
}
