package apitable

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// patience is how long to wait for a response. It should expire only if the response never comes.
const patience = 30 * time.Second

// leaseBase is the start of the lease IDs that rows use. Each row gets a block of 16 IDs.
const leaseBase = 0x7e0000000000

// target is the server under test.
type target struct {
	conn              *grpc.ClientConn
	cluster, memberID uint64
}

// scenario is the state of a running row.
type scenario struct {
	*target
	ctx        context.Context
	metadata   metadata.MD
	prefix     string
	revision   int64 // at the start of the row
	lease      int64 // the row's lease IDs are lease+1 to lease+15
	streams    map[string]*stream
	background map[string]call
}

// call is a command that is running in the background.
type call struct {
	done   chan string
	cancel context.CancelFunc
}

// Run runs all rows against the server behind conn and returns the number of rows. The server must be a
// new single-member cluster with default settings that has never been written to.
func Run(t *testing.T, conn *grpc.ClientConn) int {
	t.Helper()
	all, err := load()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{}, grpc.WaitForReady(true))
	if err != nil {
		t.Fatal(err)
	}
	to := &target{conn, status.Header.ClusterId, status.Header.MemberId}
	count := 0
	for _, f := range all {
		for _, r := range f.rows {
			count++
			t.Run(f.name+"/"+r.name, func(t *testing.T) { to.run(t, f, r, count) })
		}
	}
	if os.Getenv("KEELSON_TABLE_REWRITE") != "" {
		for _, f := range all {
			if err := os.WriteFile(filepath.Join("rows", f.name+".txt"), []byte(f.rewritten()), 0o644); err != nil {
				t.Error(err)
			}
		}
	}
	return count
}

// run runs one row.
func (to *target) run(t *testing.T, f *file, r *row, number int) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	now, err := pb.NewKVClient(to.conn).Range(ctx, &pb.RangeRequest{Key: []byte("t")})
	if err != nil {
		t.Fatal(err)
	}
	s := &scenario{
		target: to, ctx: ctx, metadata: metadata.MD{},
		prefix: fmt.Sprintf("t%05d/", number), revision: now.Header.Revision, lease: leaseBase + int64(number)*16,
		streams: map[string]*stream{}, background: map[string]call{},
	}
	rewrite := os.Getenv("KEELSON_TABLE_REWRITE") != ""
	for _, st := range r.steps {
		where := fmt.Sprintf("rows/%s.txt:%d: %s", f.name, st.line+1, short(st.command))
		got, err := s.perform(st)
		if err != nil {
			t.Fatalf("%s\n%v", where, err)
		}
		if rewrite {
			st.got = got
		}
		if len(st.want) == 0 {
			if len(got) == 1 && strings.HasPrefix(got[0], "error ") {
				t.Fatalf("%s\ngot %s", where, got[0])
			}
			continue
		}
		if want := strings.Join(st.want, "\n"); !rewrite && want != strings.Join(got, "\n") {
			t.Errorf("%s\nwant %s\ngot  %s", where, want, strings.Join(got, "\n"))
		}
	}
}

// perform runs one step and returns the responses in the format of the table.
func (s *scenario) perform(st *step) ([]string, error) {
	word, rest, _ := strings.Cut(st.command, " ")
	rest, err := s.expand(rest)
	if err != nil {
		return nil, err
	}
	switch word {
	case "with":
		return nil, s.with(rest)
	case "go":
		name, command, _ := strings.Cut(rest, " ")
		word, rest, _ := strings.Cut(command, " ")
		done := make(chan string, 1)
		ctx, cancel := context.WithCancel(s.ctx)
		s.background[name] = call{done, cancel}
		go func() {
			defer cancel()
			resp, err := s.unary(ctx, word, rest)
			if err != nil {
				resp = err.Error()
			}
			done <- resp
		}()
		return nil, nil
	case "abandon":
		s.background[rest].cancel()
		return nil, nil
	case "join":
		select {
		case resp := <-s.background[rest].done:
			return []string{resp}, nil
		case <-time.After(patience):
			return nil, fmt.Errorf("%s did not end", rest)
		}
	case "recv":
		name, how, _ := strings.Cut(rest, " ")
		return s.receive(name, len(st.want), how == "sorted")
	case "half":
		return nil, s.streams[rest].CloseSend()
	case "end":
		return s.awaitEnd(rest)
	}
	if isStream(word) {
		if err := s.send(word, rest); err != nil {
			return nil, err
		}
		return s.receive(word, len(st.want), false)
	}
	resp, err := s.unary(s.ctx, word, rest)
	return []string{resp}, err
}

var (
	revisionVariable = regexp.MustCompile(`\$R([+-]\d+)?`)
	leaseVariable    = regexp.MustCompile(`\$([Lx])(\d+)`)
	nestVariable     = regexp.MustCompile(`\$nest\((\d+)\)`)
	bigVariable      = regexp.MustCompile(`\$big\((\d+)\)`)
	repetition       = regexp.MustCompile(`@(\d+)\{`)
)

// expand replaces the variables of a request.
func (s *scenario) expand(text string) (string, error) {
	for {
		at := repetition.FindStringSubmatchIndex(text)
		if at == nil {
			break
		}
		body, rest, err := untilBrace(text[at[1]:])
		if err != nil {
			return "", err
		}
		n, _ := strconv.Atoi(text[at[2]:at[3]])
		var b strings.Builder
		for i := range n {
			b.WriteString(strings.ReplaceAll(body, "$i", strconv.Itoa(i)) + " ")
		}
		text = text[:at[0]] + b.String() + rest
	}
	text = revisionVariable.ReplaceAllStringFunc(text, func(v string) string {
		delta, _ := strconv.ParseInt(strings.TrimPrefix(v, "$R"), 10, 64)
		return strconv.FormatInt(s.revision+delta, 10)
	})
	text = leaseVariable.ReplaceAllStringFunc(text, func(v string) string {
		n, _ := strconv.ParseInt(v[2:], 10, 64)
		if v[1] == 'x' {
			return strconv.FormatInt(s.lease+n, 16)
		}
		return strconv.FormatInt(s.lease+n, 10)
	})
	text = nestVariable.ReplaceAllStringFunc(text, func(v string) string {
		n, _ := strconv.Atoi(nestVariable.FindStringSubmatch(v)[1])
		return strings.Repeat("success{request_txn{", n) + strings.Repeat("}}", n)
	})
	text = strings.ReplaceAll(text, "$self", strconv.FormatUint(s.memberID, 10))
	text = bigVariable.ReplaceAllStringFunc(text, func(v string) string {
		n, _ := strconv.Atoi(bigVariable.FindStringSubmatch(v)[1])
		return strings.Repeat("x", n)
	})
	return strings.ReplaceAll(text, "~", s.prefix), nil
}

// untilBrace takes the text that follows an opening brace and splits it at the matching closing brace.
func untilBrace(text string) (body, rest string, err error) {
	depth := 1
	for i := range len(text) {
		switch text[i] {
		case '{':
			depth++
		case '}':
			depth--
		}
		if depth == 0 {
			return text[:i], text[i+1:], nil
		}
	}
	return "", "", fmt.Errorf("a repetition without a closing brace: %s", short(text))
}

// with implements the "with" command, which adds metadata to the row's later calls.
func (s *scenario) with(text string) error {
	key, quoted, _ := strings.Cut(text, "=")
	value, err := strconv.Unquote(quoted)
	if err != nil {
		return fmt.Errorf("value of %s: %w", key, err)
	}
	s.metadata = metadata.Join(s.metadata, metadata.Pairs(key, value))
	return nil
}

// outgoing returns the context of a call or a stream.
func (s *scenario) outgoing() context.Context { return metadata.NewOutgoingContext(s.ctx, s.metadata) }

func short(text string) string {
	const limit = 300
	if len(text) <= limit {
		return text
	}
	return text[:limit] + "..."
}
