package survey

import (
	"context"
	"encoding/json"
	"net/http"

	"google.golang.org/protobuf/encoding/protojson"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
	"keelson/internal/telemetry/diagnosis"
)

// Service serves surveys to clients. Any user may see a survey, but only the root role sees all of it. Set the fields
// before the first use.
type Service struct {
	Surveyor *Surveyor
	Callers  *caller.Resolver
	Throttle *control.Throttle
	// IsRootInFile checks credentials against --auth-file. It is nil without that flag.
	IsRootInFile func(control.Credentials) bool
	// Replayed reports whether the member has applied the entries that it knew to be committed when it started.
	Replayed func() bool
	// Ready is closed when the member has caught up with its cluster.
	Ready <-chan struct{}
}

// Survey implements rpc.Operations.
func (s *Service) Survey(ctx context.Context, _ *keelsonv1.SurveyRequest) (*keelsonv1.SurveyResponse, error) {
	who, err := s.Callers.Known(ctx)
	if err != nil {
		return nil, err
	}
	return s.surveyFor(ctx, who.CheckRoot() == nil)
}

func (s *Service) surveyFor(ctx context.Context, isRoot bool) (*keelsonv1.SurveyResponse, error) {
	survey, err := s.Surveyor.Survey(ctx)
	if err == nil && !isRoot {
		diagnosis.Redact(survey)
	}
	return survey, err
}

// Problems returns a sentence for each problem of the cluster, or nothing if the cluster is healthy. Anybody may read
// the sentences.
func (s *Service) Problems(ctx context.Context) (sentences []string) {
	survey, err := s.surveyFor(ctx, false)
	if err != nil {
		return nil // The client has left, or the member is stopping.
	}
	d := diagnosis.Diagnose(survey, s.Surveyor.cfg.Clock.Now())
	if d.Healthy {
		return nil
	}
	for _, p := range d.Problems {
		sentences = append(sentences, p.Sentence)
	}
	return sentences
}

// Handler returns the handler for control.SurveyPath. The given function returns the common name for the credentials.
func (s *Service) Handler(commonName func(*http.Request) string) http.Handler {
	return control.Handler(commonName, func(r *http.Request, c control.Credentials) (any, *control.Error) {
		isRoot, denial := s.authorize(r.Context(), c)
		if denial != nil {
			return nil, denial
		}
		survey, err := s.surveyFor(r.Context(), isRoot)
		if err != nil {
			return nil, &control.Error{Kind: control.NotYet, Message: err.Error()}
		}
		return Encode(survey)
	})
}

// Encode returns a survey in the form that a control.Handler sends for control.SurveyPath.
func Encode(survey *keelsonv1.SurveyResponse) (json.RawMessage, *control.Error) {
	body, err := protojson.Marshal(survey)
	if err != nil {
		return nil, &control.Error{Kind: control.Rejected, Message: "the survey cannot be encoded: " + err.Error()}
	}
	return body, nil
}

// authorize checks credentials against this member's own copy of the users, so that it needs no quorum.
func (s *Service) authorize(ctx context.Context, c control.Credentials) (isRoot bool, _ *control.Error) {
	if !s.Replayed() {
		// The rest of the log may enable authentication or change a password.
		return false, &control.Error{
			Kind: control.NotYet, Message: "this member is starting, and cannot check credentials until it has read its log",
		}
	}
	isReady := false
	select {
	case <-s.Ready: // This must be read before the users, which may change until then.
		isReady = true
	default:
	}
	users := s.Callers.Store.View()
	if !users.Enabled() && s.IsRootInFile == nil {
		// A member that has not caught up may have missed that authentication was enabled, so it trusts nobody as root.
		return isReady, nil
	}
	accepted := s.Throttle.Check(ctx, c, func() bool {
		if s.IsRootInFile != nil && s.IsRootInFile(c) {
			isRoot = true
			return true
		}
		name, ok := Identify(users, c)
		isRoot = ok && users.HasRole(name, auth.Root)
		return ok && users.Enabled()
	})
	switch {
	case accepted:
		return isRoot, nil
	case c.User != "":
		return false, &control.Error{Kind: control.Denied, Message: "the user name or the password is wrong"}
	}
	return false, &control.Error{
		Kind: control.Denied, Message: "this command needs a user; pass --user, or a client certificate that names one",
	}
}

// Identify returns the stored user whose identity the credentials prove. If they have a user name, only the password
// counts. The caller must limit the rate of attempts.
func Identify(users *auth.View, c control.Credentials) (name string, ok bool) {
	if c.User == "" {
		_, exists := users.PasswordHash(c.CommonName)
		return c.CommonName, c.CommonName != "" && exists
	}
	return c.User, c.Password != "" && users.CheckPassword(c.User, c.Password) == nil
}
