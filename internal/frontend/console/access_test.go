package console

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/memory"
	"keelson/internal/testing/fakeclock"
)

// passwordHost is a fake Host named m1, on which every user has the password "right".
type passwordHost struct{}

func (passwordHost) Anonymous(*http.Request) *Login { return nil }
func (passwordHost) TakesPasswords() bool           { return true }
func (passwordHost) HasName(name string) bool       { return name == "m1" }
func (passwordHost) SignIn(_ context.Context, user, password string) (*Login, error) {
	if password != "right" {
		return nil, errors.New("wrong")
	}
	return &Login{User: user}, nil
}

// browser sends requests to a console that has no cluster, so a request that reaches a handler panics.
type browser struct {
	*Console
	clock         *fakeclock.Clock
	cookie, proof string
}

func newBrowser() *browser {
	c := fakeclock.New(time.Unix(1_800_000_000, 0))
	return &browser{Console: New(Config{Host: passwordHost{}, Clock: c, Logger: zap.NewNop()}), clock: c}
}

func (b *browser) post(path, body string, changes ...func(*http.Request)) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(
		http.MethodPost,
		"https://m1:2381/api/"+path,
		strings.NewReader(body),
	), httptest.NewRecorder()
	r.Header = http.Header{
		"Origin":            {"https://m1:2381"},
		"X-Keelson-Console": {"1"},
		"X-Keelson-Proof":   {b.proof},
		"Cookie":            {b.cookie},
	}
	for _, change := range changes {
		change(r)
	}
	b.ServeHTTP(w, r)
	var a loginResponse
	if json.Unmarshal(w.Body.Bytes(), &a) == nil && a.Proof != "" && a.Proof != b.proof {
		b.cookie, b.proof = w.Header().Get("Set-Cookie"), a.Proof
	}
	return w
}

func (b *browser) signIn(user, password string) int {
	return b.post("login", fmt.Sprintf(`{"user":%q,"password":%q}`, user, password)).Code
}

func (b *browser) isSignedIn() bool {
	return strings.Contains(b.post("login", "{}").Body.String(), `"signed_in":true`)
}

func TestEveryPathRejectsStrangers(t *testing.T) {
	b := newBrowser()
	b.signIn("ann", "right")
	if !strings.HasPrefix(b.cookie, "__Host-keelson=") ||
		!strings.HasSuffix(b.cookie, "; Path=/; HttpOnly; Secure; SameSite=Strict") {
		t.Errorf("cookie = %q, want a __Host-keelson cookie that is HttpOnly, Secure and SameSite=Strict", b.cookie)
	}
	header := func(name, value string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set(name, value) }
	}
	for _, path := range Paths() {
		for name, c := range map[string]struct {
			change func(*http.Request)
			status int
		}{
			"no cookie":     {header("Cookie", ""), 401},
			"only a cookie": {header("X-Keelson-Proof", ""), 401},
			"no origin":     {header("Origin", ""), 403},
			"other port":    {header("Origin", "https://m1:8080"), 403},
			"a form":        {header("X-Keelson-Console", ""), 403},
			"preflight":     {func(r *http.Request) { r.Method = http.MethodOptions }, 403},
			"DNS rebinding": {func(r *http.Request) { r.Host = "evil.test"; r.Header.Set("Origin", "https://evil.test") }, 421},
		} {
			if path == "login" && c.status == 401 {
				c.status = 200
			}
			w := b.post(path, "{}", c.change)
			if w.Code != c.status || w.Header().Get("Content-Security-Policy") == "" ||
				strings.Contains(w.Body.String(), b.proof) {
				t.Errorf("%s, %s: got %d %q, want %d with a Content-Security-Policy and without the proof",
					path, name, w.Code, w.Body, c.status)
			}
		}
		if slices.Contains([]string{"put", "delete", "compact", "disarm", "move-leader"}, path) &&
			b.post(path, "{}").Code != 403 {
			t.Errorf("%s works in a read-only console", path)
		}
	}
}

func TestSessionsEnd(t *testing.T) {
	b := newBrowser()
	b.signIn("ann", "right")
	b.clock.Advance(31 * time.Minute)
	if b.isSignedIn() {
		t.Error("the session is still valid after 31 idle minutes")
	}
	b.signIn("ann", "right")
	for age := time.Duration(0); age < 13*time.Hour; age += 29 * time.Minute {
		if b.isSignedIn() != (age < 12*time.Hour) {
			t.Fatalf("active session after %v: signed in = %v, want %v", age, age >= 12*time.Hour, age < 12*time.Hour)
		}
		b.clock.Advance(29 * time.Minute)
	}
	b.signIn("ann", "right")
	b.post("logout", "{}")
	if b.isSignedIn() {
		t.Error("the cookie works after signing out")
	}
}

func TestOneUserCannotDisplaceAnother(t *testing.T) {
	root := newBrowser()
	greedy := *root
	root.signIn("root", "right")
	for range 2 * maxSessions {
		root.clock.Advance(time.Second)
		greedy.signIn("ann", "right")
	}
	if n := len(root.sessions.byCookie); n != maxSessions || !root.isSignedIn() || !greedy.isSignedIn() {
		t.Errorf("got %d sessions, root signed in = %v; want %d, with both users signed in",
			n, root.isSignedIn(), maxSessions)
	}
}

func TestCodesWorkOnce(t *testing.T) {
	b := newBrowser()
	use := func(code string) int { return b.post("login", `{"code":"`+code+`"}`).Code }
	first, second := b.NewCode(&Login{}, time.Minute), b.NewCode(&Login{}, time.Minute)
	got := []int{use("guess"), use(first), use(first)}
	b.clock.Advance(61 * time.Second)
	got = append(got, use(second))
	if want := []int{401, 200, 401, 401}; !slices.Equal(got, want) {
		t.Errorf("sign-in statuses = %v, want %v", got, want)
	}
}

func TestWrongPasswordsAreLimited(t *testing.T) {
	b := newBrowser()
	var got []int
	for _, password := range strings.Fields("a b c right d e right") {
		got = append(got, b.signIn("ann", password))
	}
	got = append(
		got,
		b.post("login", `{"user":"ann","password":"right"}`, func(r *http.Request) { r.RemoteAddr = "192.0.2.2:1" }).Code,
	)
	b.clock.Advance(time.Minute)
	got = append(got, b.signIn("ann", "right"))
	if want := []int{401, 401, 401, 200, 401, 401, 429, 200, 200}; !slices.Equal(got, want) {
		t.Errorf("sign-in statuses = %v, want %v", got, want)
	}
}

func TestFilesAreSmallAndLibrariesUnchanged(t *testing.T) {
	files, size := loadFiles().byName, 0
	for name, content := range files {
		if !strings.HasSuffix(name, ".js") && !strings.HasSuffix(name, ".css") {
			continue
		}
		size += len(content)
		library, ok := strings.CutPrefix(name, "lib/")
		if ok &&
			!strings.Contains(string(files["lib/SHA256SUMS"]), fmt.Sprintf("%x  %s\n", sha256.Sum256(content), library)) {
			t.Errorf("%s differs from its release: make generate NAME=console", name)
		}
		if !ok && strings.Contains(strings.ToLower(string(content)), "innerhtml") {
			t.Errorf("%s uses innerHTML, which turns text into markup", name)
		}
	}
	if size > 240_000 {
		t.Errorf("a browser loads %d bytes, want at most 240000", size)
	}
}

// TestRequestsAreCharged checks that a signed-in user's connection is charged to that user, that requests release
// their memory, and that a stream is turned away if there is none.
func TestRequestsAreCharged(t *testing.T) {
	b := newBrowser()
	budget := memory.New(memory.Config{Total: largeRequestBytes, Clock: b.clock})
	account := budget.Open("10.0.0.1", 1, nil)
	defer account.Close()
	charged := func(r *http.Request) {
		ctx := peer.NewContext(r.Context(), &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)}})
		*r = *r.WithContext(memory.NewContext(ctx, account))
	}
	b.signIn("ann", "right")
	if got := b.post("watch", "{}", charged).Code; got != http.StatusServiceUnavailable {
		t.Errorf("a stream that does not fit gets status %d, want 503", got)
	}
	if got := b.post("logout", "{}", charged).Code; got != http.StatusOK {
		t.Errorf("a small request gets status %d, want 200", got)
	}
	if got := budget.Stats().ByClient; len(got) != 1 || got["ann@10.0.0.1"] != 1 {
		t.Errorf("after the requests, clients hold %v, want only the connection's byte for ann@10.0.0.1", got)
	}
}
