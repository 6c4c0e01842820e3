package gateway

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"keelson/internal/caller"
	"keelson/internal/testing/fakeclock"
)

// TestUnfinishedRequests: bodies that do not end hold a bounded amount of memory; small
// requests of others pass, and the room is free when the clients have gone.
func TestUnfinishedRequests(t *testing.T) {
	_, g, url := newTestGateway(t)
	const size = 30_000
	begin := func() net.Conn {
		t.Helper()
		c, err := net.Dial("tcp", url[len("http://"):])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		fmt.Fprintf(c, "POST /v3/kv/put HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n\r\n"+`{"key":"%s`, strings.Repeat("a", size))
		return c
	}
	await := func(what string, ok func(held int64) bool) {
		t.Helper()
		for end := time.Now().Add(20 * time.Second); !ok(g.budget.requests.Load()); runtime.Gosched() {
			if time.Now().After(end) {
				t.Fatalf("%s: %d bytes are held", what, g.budget.requests.Load())
			}
		}
	}
	var held []net.Conn
	for n := int64(size); n < g.budget.total; n += size {
		held = append(held, begin())
		await("after another request", func(held int64) bool { return held >= n })
	}
	answer, err := http.ReadResponse(bufio.NewReader(begin()), nil)
	if err != nil {
		t.Fatal(err)
	}
	if body, _ := io.ReadAll(answer.Body); answer.StatusCode != 400 || !strings.Contains(string(body), errTooManyRequests.Error()) {
		t.Errorf("one too many: %s %s", answer.Status, body)
	}
	if answer, body := post(t, url+"/v3/kv/range", `{"key":"YWI="}`); answer.StatusCode != 200 {
		t.Errorf("a small request meanwhile: %s %s", answer.Status, body)
	}
	for _, c := range held {
		_ = c.Close()
	}
	await("when all have gone", func(held int64) bool { return held == 0 })
}

// TestBody: what a request and its answer hold, and when a client may not stall.
func TestBody(t *testing.T) {
	clk := fakeclock.New(time.Unix(100, 0))
	b := newBudget(clk, 1000)
	var deadlines []time.Time
	one := &body{ReadCloser: io.NopCloser(strings.NewReader(strings.Repeat("x", 5000))), budget: b, from: new(connection),
		deadline: func(at time.Time) error { deadlines = append(deadlines, at); return nil }}
	one.begin()
	p := make([]byte, 900)
	for range 2 {
		if _, err := one.Read(p); err != nil {
			t.Fatal(err)
		}
	}
	if len(deadlines) != 2 || !deadlines[0].Equal(clk.Now().Add(stallTime)) || !deadlines[1].IsZero() {
		t.Errorf("deadlines %v, want one for the second read", deadlines)
	}
	if _, err := one.Read(p); !errors.Is(err, errTooManyRequests) {
		t.Errorf("more than %d bytes of one client: %v", b.client, err)
	}
	other := &body{budget: b, from: new(connection)}
	for _, row := range []struct {
		name  string
		of    *body
		bytes int64
		want  error
	}{
		{"the only answer", one, 2 * b.total, nil},
		{"a large one of another client", other, b.little + 1, errTooManyAnswers},
		{"a small one of that client", other, b.little, nil},
		{"a small one of the first", one, b.little, errTooManyAnswers},
		{"a tiny one of the first", one, b.little / ownShare, nil},
	} {
		if err := row.of.answers(row.bytes); !errors.Is(err, row.want) {
			t.Errorf("%s: %v", row.name, err)
		}
	}
	other.end()
	one.end()
	if b.requests.Load() != 0 || b.answers.Load() != 0 || one.from.requestBytes.Load() != 0 || one.from.answerBytes.Load() != 0 {
		t.Errorf("%d and %d bytes are held after the end", b.requests.Load(), b.answers.Load())
	}
}

// TestReserveUsedUp: a short request passes although many clients have filled the reserve, too.
func TestReserveUsedUp(t *testing.T) {
	_, g, url := newTestGateway(t)
	g.budget.requests.Add(2 * g.budget.total)
	for key, want := range map[string]int{"YWI=": 200, strings.Repeat("YWJj", 100): 400} {
		if answer, body := post(t, url+"/v3/kv/range", `{"key":"`+key+`"}`); answer.StatusCode != want {
			t.Errorf("a key of %d bytes: %s %s", len(key), answer.Status, body)
		}
	}
}

func TestAnswerRefused(t *testing.T) {
	_, g, url := newTestGateway(t)
	g.budget.little = 0
	g.budget.answers.Add(g.budget.total)
	if answer, body := post(t, url+"/v3/kv/range", `{"key":"YWI="}`); answer.StatusCode != http.StatusTooManyRequests {
		t.Errorf("%s %s", answer.Status, body)
	}
}

// TestAnswerRefusedByItsHeader: the gateway does not wait for an answer that it has no room for.
func TestAnswerRefusedByItsHeader(t *testing.T) {
	for _, want := range []int{http.StatusOK, http.StatusTooManyRequests} {
		_, g, url := newTestGateway(t, grpc.UnaryInterceptor(func(ctx context.Context, r any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			_ = grpc.SendHeader(ctx, metadata.Pairs(caller.SizeHeader, "1000000"))
			if want != http.StatusOK {
				<-ctx.Done()
			}
			return handle(ctx, r)
		}))
		if want != http.StatusOK {
			g.budget.answers.Add(1)
		}
		answer, body := post(t, url+"/v3/kv/range", `{"key":"YWI="}`)
		if answer.StatusCode != want || answer.Header.Get("Grpc-Metadata-"+caller.SizeHeader) != "" {
			t.Errorf("%s %v %s", answer.Status, answer.Header, body)
		}
	}
}

// TestFormIsCounted: with this header the library reads the body as a form.
func TestFormIsCounted(t *testing.T) {
	_, g, url := newTestGateway(t)
	_, body := post(t, url+"/v3/kv/range", strings.Repeat("a", int(g.budget.client)+1),
		"Content-Type: application/x-www-form-urlencoded", "X-HTTP-Method-Override: POST")
	if want := strings.ReplaceAll(errTooManyRequests.Error(), " ", ""); !strings.Contains(body, want) {
		t.Errorf("got %.200s", body)
	}
}

// TestObjectsAreCounted: an empty object takes far more memory than its three bytes.
func TestObjectsAreCounted(t *testing.T) {
	_, g, url := newTestGateway(t)
	_, body := post(t, url+"/v3/kv/txn", `{"compare":[`+strings.Repeat("{},", int(g.budget.client)/messageBytes)+"{}]}")
	if want := strings.ReplaceAll(errTooManyRequests.Error(), " ", ""); !strings.Contains(body, want) {
		t.Errorf("got %.200s", body)
	}
}
