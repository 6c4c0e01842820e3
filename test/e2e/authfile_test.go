package e2e

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"keelson/test/harness"
)

const (
	rootOnly   = "users: {root: {password-file: password, roles: [root]}}\n"
	beingSetUp = "etcdserver: authentication is being set up"
)

// secretVolume is a directory that changes as a Kubernetes Secret does: its files are links into ..data, which is
// itself a link that is replaced atomically.
type secretVolume struct {
	t   *testing.T
	dir string
}

func newSecretVolume(t *testing.T, users, password string) secretVolume {
	v := secretVolume{t, t.TempDir()}
	v.set(users, password)
	for _, name := range []string{"users.yaml", "password"} {
		v.check(os.Symlink(filepath.Join("..data", name), filepath.Join(v.dir, name)))
	}
	return v
}

func (v secretVolume) check(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

func (v secretVolume) flag() string { return "--auth-file=" + filepath.Join(v.dir, "users.yaml") }

func (v secretVolume) set(users, password string) {
	version := must(os.MkdirTemp(v.dir, "..version"))(v.t)
	v.check(os.WriteFile(filepath.Join(version, "users.yaml"), []byte(users), 0o600))
	v.check(os.WriteFile(filepath.Join(version, "password"), []byte(password+"\n"), 0o600))
	v.check(os.Symlink(filepath.Base(version), filepath.Join(v.dir, "..data_tmp")))
	v.check(os.Rename(filepath.Join(v.dir, "..data_tmp"), filepath.Join(v.dir, "..data")))
}

// fetch makes a request to a member, with GET if the body is empty, and returns the status code and the response.
func fetch(ctx context.Context, m *harness.Member, path, body string) (code int, text string) {
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	req, err := http.NewRequestWithContext(ctx, method, m.ClientURL()+path, strings.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body) // the caller checks the text
	return resp.StatusCode, string(b)
}

// startUnderAttack starts a member while anonymous clients try a put every millisecond, over gRPC and over JSON. It
// returns once both have been rejected for having no user, and fails the test if a put succeeds.
func startUnderAttack(t *testing.T, m *harness.Member, meanwhile func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	conn := must(grpc.NewClient(m.ClientAddr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: time.Millisecond, Multiplier: 1, MaxDelay: time.Millisecond},
			MinConnectTimeout: patience,
		})))(t)
	defer conn.Close()
	var attackers sync.WaitGroup
	defer attackers.Wait()
	defer cancel()
	attack := func(protocol string, put func() (succeeded bool, response string)) {
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()
		for range tick.C {
			succeeded, response := put()
			switch {
			case succeeded:
				t.Errorf("an anonymous put over %s succeeded on %s", protocol, m.Name)
			case ctx.Err() != nil:
				t.Errorf("the last anonymous put over %s got %q, want %v", protocol, response, rpctypes.ErrUserEmpty)
			case !strings.Contains(response, rpctypes.ErrUserEmpty.Error()):
				continue
			}
			return
		}
	}
	attackers.Go(func() {
		attack("gRPC", func() (bool, string) {
			if _, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("a")}); err != nil {
				return false, err.Error()
			}
			return true, ""
		})
	})
	attackers.Go(func() {
		attack("JSON", func() (bool, string) {
			code, text := fetch(ctx, m, "/v3/kv/put", `{"key":"YQ=="}`)
			return code == http.StatusOK, text
		})
	})
	m.Launch()
	meanwhile()
	attackers.Wait()
}

// ctlOn runs etcdctl against a member and returns its output, whether or not it succeeds.
func ctlOn(t *testing.T, m *harness.Member, args string) (string, error) {
	out, err := harness.Command(t, "etcdctl", strings.Fields("--endpoints="+m.ClientURL()+" "+args)...).CombinedOutput()
	return string(out), err
}

func wantCtl(t *testing.T, m *harness.Member, args, want string) {
	t.Helper()
	if got, _ := ctlOn(t, m, args); !strings.Contains(got, want) {
		t.Fatalf("etcdctl %s printed %q, want %q", args, got, want)
	}
}

// TestAuthFileLeavesNoGap tries anonymous puts while a member bootstraps, joins, or starts after a restore.
func TestAuthFileLeavesNoGap(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	buildTools(t)
	volume := newSecretVolume(t, rootOnly, "old")
	flags := []string{volume.flag(), "--bcrypt-cost=4"}
	first := harness.NewMember(t, "first", flags...)
	startUnderAttack(t, first, func() {})
	withUsers := filepath.Join(t.TempDir(), "users.db")
	wantCtl(t, first, "--user=root:old snapshot save "+withUsers, "Snapshot saved")

	joiner := harness.NewMember(t, "joiner", append(flags, "--initial-cluster-state=existing")...)
	joiner.Cluster = "first=" + first.PeerURL() + ",joiner=" + joiner.PeerURL()
	wantCtl(t, first, "--user=root:old member add joiner --peer-urls="+joiner.PeerURL(), "added to cluster")
	startUnderAttack(t, joiner, func() {})
	joiner.Kill()
	first.Kill()

	open := harness.NewMember(t, "open")
	open.Start()
	withoutUsers := filepath.Join(t.TempDir(), "open.db")
	wantCtl(t, open, "snapshot save "+withoutUsers, "Snapshot saved")
	open.Kill()

	volume.set(rootOnly, "new")
	for _, snapshot := range []string{withoutUsers, withUsers} {
		m := harness.NewMember(t, "restored", flags...)
		harness.Run(t, "etcdutl", "snapshot", "restore", snapshot, "--data-dir="+m.Dir, "--name="+m.Name,
			"--initial-cluster="+m.Name+"="+m.PeerURL(), "--initial-advertise-peer-urls="+m.PeerURL())
		startUnderAttack(t, m, func() {
			eventually(t, "the restored member rejects the old password", func() bool {
				code, text := fetch(t.Context(), m, "/v3/auth/authenticate", `{"name":"root","password":"old"}`)
				if code == http.StatusOK {
					t.Fatal("the password from the snapshot was accepted")
				}
				return strings.Contains(text, "authentication failed")
			})
		})
		wantCtl(t, m, "--user=root:new put k v", "OK")
		m.Kill()
	}
}

// TestAuthFileOperation keeps two members closed with files that differ, then corrects one file and changes a password.
func TestAuthFileOperation(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	buildTools(t)
	members := harness.NewCluster(t, 2, "--bcrypt-cost=4")
	m := members[0]
	volumes := []secretVolume{newSecretVolume(t, rootOnly, "old"), newSecretVolume(t, rootOnly+"prune: true", "old")}
	_, consolePort, _ := net.SplitHostPort(freeAddr(t))
	// Without the file, a member refuses to serve its console on all addresses while authentication is off.
	m.Flags = append(m.Flags, volumes[0].flag(), "--listen-console-urls=http://0.0.0.0:"+consolePort)
	members[1].Flags = append(members[1].Flags, volumes[1].flag())
	wantPage := func(path, body string, wantCode int, want string) {
		t.Helper()
		if code, text := fetch(t.Context(), m, path, body); code != wantCode || !strings.Contains(text, want) {
			t.Errorf("%s returned %d %q, want %d and %q", path, code, text, wantCode, want)
		}
	}

	members[1].Launch()
	startUnderAttack(t, m, func() {
		if _, ok := m.Log.Await(t, "member m2 has a different or invalid file"); !ok || !m.AwaitReady() {
			t.Fatal("the member exited")
		}
		wantPage("/livez", "", http.StatusOK, "ok")
		wantPage("/health?serializable=true", "", http.StatusOK, "true")
		wantPage("/readyz", "", http.StatusServiceUnavailable, "[-]auth_file failed: "+beingSetUp+": member m2")
		wantPage("/health", "", http.StatusServiceUnavailable, beingSetUp)
		wantPage("/metrics", "", http.StatusOK, "keelson_auth_file_in_force 0")
		wantPage("/v3/kv/range", `{"key":"YQ=="}`, http.StatusServiceUnavailable, beingSetUp)
		wantPage("/v3/watch", `{"create_request":{"key":"YQ=="}}`, http.StatusServiceUnavailable, beingSetUp)
		if got := watchOverWebSocket(t, m); !strings.Contains(got, beingSetUp) {
			t.Errorf("a watch over a WebSocket returned %q, want %q", got, beingSetUp)
		}
		volumes[1].set(rootOnly, "old")
	})

	inForce := func(password string) func() bool {
		return func() bool {
			out, _ := ctlOn(t, m, "auth status --user=root:"+password)
			return strings.HasSuffix(out, "\nFile: in force\n")
		}
	}
	eventually(t, "the file is in force", inForce("old"))
	wantPage("/readyz", "", http.StatusOK, "ok")
	wantPage("/metrics", "", http.StatusOK, "keelson_auth_file_in_force 1")
	wantCtl(t, m, "--user=root:old auth disable", "etcdserver: authentication is set by --auth-file")
	wantCtl(t, m, "auth disable", rpctypes.ErrUserEmpty.Error())

	for _, v := range volumes {
		v.set(rootOnly, "s3cret")
	}
	eventually(t, "the new password is in force", inForce("s3cret"))
	if line, found := m.Log.Find("s3cret"); found {
		t.Errorf("the log has the password: %s", line)
	}
}

// watchOverWebSocket returns the first message of a watch.
func watchOverWebSocket(t *testing.T, m *harness.Member) string {
	c, resp, err := websocket.DefaultDialer.DialContext(t.Context(), "ws://"+m.ClientAddr+"/v3/watch", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	defer c.Close()
	// The write fails if the member has already sent its error and closed the connection.
	writeErr := c.WriteMessage(websocket.TextMessage, []byte(`{"create_request":{"key":"YQ=="}}`))
	_, message, err := c.ReadMessage()
	if err != nil {
		t.Fatal(errors.Join(writeErr, err))
	}
	return string(message)
}

// TestRefusesToRunOpen checks the settings with which a member exits if, and only if, authentication is off.
func TestRefusesToRunOpen(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	volume := newSecretVolume(t, "users: {}", "pw")
	m := harness.NewMember(t, "m")
	cases := []struct {
		flags, env []string
		want       string
	}{
		{nil, []string{"ETCD_ROOT_PASSWORD=pw"}, "ETCD_ROOT_PASSWORD is set, but only --auth-file"},
		{nil, []string{"ETCD_ROOT_PASSWORD_FILE=pw"}, "ETCD_ROOT_PASSWORD_FILE is set, but only --auth-file"},
		{[]string{volume.flag()}, nil, "the file must name the user root"},
	}
	for _, c := range cases {
		m.Flags, m.Env = c.flags, c.env
		m.Launch()
		if state := m.Wait(t); state.ExitCode() != 1 || !strings.Contains(m.Log.Tail(1), c.want) {
			t.Fatalf("the member ended with %v and %q, want exit code 1 and %q", state, m.Log.Tail(1), c.want)
		}
		if _, served := m.Log.Find("ready to serve client requests"); served {
			t.Errorf("%s: the member served clients before it exited", c.want)
		}
		if line, fatal := m.Log.Find(`"level":"fatal"`); fatal && c.env != nil {
			t.Errorf("the member logged %s, which makes Bitnami's script empty the data directory", line)
		}
	}

	valid := newSecretVolume(t, rootOnly, "pw")
	m.Flags, m.Env = []string{valid.flag(), "--bcrypt-cost=4"}, cases[0].env
	startUnderAttack(t, m, func() {})
	for _, c := range cases {
		m.Kill()
		m.Flags, m.Env = c.flags, c.env
		startUnderAttack(t, m, func() {})
	}
}
