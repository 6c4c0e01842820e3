package repair

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strconv"
	"time"

	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/scrub"
	"keelson/internal/state/membership"
)

// Each step is a POST of the request, as JSON, to Path plus the step's name. The response status is:
//
//	102  the leader is still comparing hashes; another status follows
//	200  done; stepCheck returns the member as JSON, stepState returns headerSnapshot and the records
//	421  not the leader; the body lists all members as JSON
//	409  rejected; the body gives the reason
const (
	// Path is the prefix of all requests on the peer port.
	Path = "/keelson/v1/repair/"

	stepCheck   = "check"
	stepReplace = "replace"
	stepState   = "state"
	stepPromote = "promote"

	headerCluster  = "X-Etcd-Cluster-ID"
	headerBytes    = "X-Keelson-Bytes" // snapshot size, in the response to stepCheck
	headerSnapshot = "X-Keelson-State" // raft's snapshot message, in base64
)

const (
	// A step is retried for startPatience at startup, and for runPatience in a running member.
	startPatience = 30 * time.Second
	runPatience   = 5 * time.Second
	askPause      = 500 * time.Millisecond
	// silence is how long we wait for the leader to send anything before giving up.
	silence = 30 * time.Second
	// aliveInterval is the time between two calls of Config.Alive while the leader works.
	aliveInterval = 10 * time.Second
)

var errNoLeader = errors.New("no leader that runs Keelson with --self-repair is reachable")

// agree asks the leader to approve the repair, checks the free space, and saves the job.
func (m *Manager) agree(ctx context.Context, j *job, patience time.Duration) error {
	err := m.ask(ctx, j, stepCheck, patience, func(h http.Header, body io.Reader) error {
		stateBytes, _ := strconv.ParseInt(h.Get(headerBytes), 10, 64) // if 0, the transfer reveals any lack of space
		if err := m.checkSpace(j.Kind, stateBytes); err != nil {
			return err
		}
		return decode(body, &j.Member)
	})
	if err != nil {
		return err
	}
	j.Promote = j.Kind == scrub.Identity && !j.Member.IsLearner
	return m.save(j)
}

// ask sends a step to all known members in turn, until a member performs the step and the use function, which
// may be nil, accepts the response. After retrying for the given duration, ask returns the last error from a
// leader.
func (m *Manager) ask(
	ctx context.Context,
	j *job,
	step string,
	patience time.Duration,
	use func(http.Header, io.Reader) error,
) error {
	client, closeClient := m.cfg.Connect()
	defer closeClient()
	last := errNoLeader
	for end := m.cfg.Clock.Now().Add(patience); ; {
		for _, url := range j.Peers {
			switch err := m.post(ctx, client, j, url+Path+step, use); {
			case err == nil, errors.Is(err, vfs.ErrNoSpace):
				return err
			case !errors.Is(err, errNoLeader):
				last = err
			}
		}
		if !m.cfg.Clock.Now().Before(end) || !lifecycle.New(m.cfg.Clock).Sleep(ctx, askPause) {
			return last
		}
	}
}

// post sends the request to a single member. If that member is a follower, post adds the members listed in its
// response to j.Peers.
func (m *Manager) post(
	ctx context.Context,
	client http.RoundTripper,
	j *job,
	url string,
	use func(http.Header, io.Reader) error,
) error {
	b, err := json.Marshal(j.request)
	if err != nil {
		return err
	}
	ctx, progress, cancel := lifecycle.WithStallLimit(ctx, m.cfg.Clock, silence)
	defer cancel()
	alive := m.cfg.Alive
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{Got1xxResponse: func(int, textproto.MIMEHeader) error {
		progress()
		alive()
		return nil
	}})
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(b))
	if err != nil {
		return err
	}
	req.Header.Set(headerCluster, j.Cluster.String())
	m.cfg.Alive()
	resp, err := client.RoundTrip(req)
	if err != nil {
		return errNoLeader
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		if use == nil {
			return nil
		}
		return use(resp.Header, &progressReader{body: resp.Body, m: m, progress: progress, alive: m.cfg.Clock.Now()})
	case http.StatusConflict:
		reason, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // a part of it will do
		return fmt.Errorf("the cluster refuses: %s", bytes.TrimSpace(reason))
	case http.StatusMisdirectedRequest:
		var all []membership.Member
		if decode(resp.Body, &all) == nil {
			j.Peers = m.withPeers(j.Peers, all)
		}
	}
	return errNoLeader
}

// progressReader reports each read of a response body as progress.
type progressReader struct {
	body     io.Reader
	m        *Manager
	progress func()
	alive    time.Time // when Config.Alive was last called
}

func (a *progressReader) Read(b []byte) (int, error) {
	a.progress()
	if now := a.m.cfg.Clock.Now(); now.Sub(a.alive) >= aliveInterval {
		a.alive = now
		a.m.cfg.Alive()
	}
	return a.body.Read(b)
}

func decode(body io.Reader, v any) error {
	return json.NewDecoder(io.LimitReader(body, maxJSONBytes)).Decode(v)
}
