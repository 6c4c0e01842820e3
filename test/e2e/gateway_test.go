package e2e

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// recordGateway names an etcd server whose responses are recorded as the expected responses. That server must
// have an empty data directory and run with the flags from identity().
var recordGateway = flag.String(
	"record-gateway",
	"",
	"host:port of the client URL of an etcd that provides the gateway's expected responses",
)

// identity returns flags that give every member the same IDs, which do not depend on its ports.
func identity() []string {
	return []string{
		"--initial-advertise-peer-urls=http://127.0.0.1:21380", "--initial-cluster=default=http://127.0.0.1:21380",
		"--advertise-client-urls=http://127.0.0.1:21379",
	}
}

// TestGatewayTranscript compares the JSON gateway's responses, including headers, with etcd 3.7's.
// In the transcript file, a line that begins with "> " is a request:
//
//	> METHOD path [Header: value] ... body
//
// The method STREAM-n is a POST that reads only the first n lines of the response. In a body, "@n" stands
// for n bytes in base64 and `\n` for a newline. The expected response follows the request. All requests
// go to one new member, in order.
func TestGatewayTranscript(t *testing.T) {
	skipIfShort(t)
	path := filepath.Join("testdata", "gateway-etcd-3.7.txt")
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	addr := *recordGateway
	if addr == "" {
		t.Parallel()
		addr = startMember(t, identity()...).clientAddr
	}
	var out bytes.Buffer
	for _, part := range transcriptParts(string(file)) {
		out.WriteString(part.comment)
		if part.request == "" {
			continue
		}
		got := gatewayResponse(t, addr, part.request)
		fmt.Fprintf(&out, "> %s\n%s\n", part.request, got)
		if *recordGateway == "" && got != part.resp {
			t.Errorf("%s\n got: %s\nwant: %s", part.request, got, part.resp)
		}
	}
	if *recordGateway != "" {
		if err := os.WriteFile(path, out.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// transcriptPart is a request with its comment and response.
type transcriptPart struct{ comment, request, resp string }

func transcriptParts(file string) (parts []transcriptPart) {
	part := transcriptPart{}
	for line := range strings.Lines(file) {
		switch request, isRequest := strings.CutPrefix(line, "> "); {
		case isRequest:
			if part.request != "" {
				parts, part = append(parts, part), transcriptPart{}
			}
			part.request = strings.TrimSuffix(request, "\n")
		case strings.HasPrefix(line, "#"):
			if part.request != "" {
				parts, part = append(parts, part), transcriptPart{}
			}
			part.comment += line
		default:
			part.resp += line
		}
	}
	parts = append(parts, part)
	for i := range parts { // an empty line ends each response
		parts[i].resp = strings.TrimSuffix(parts[i].resp, "\n")
	}
	return parts
}

var (
	bracketed = regexp.MustCompile(`^\[([^]:]+): ([^]]*)\] ?`)
	someBytes = regexp.MustCompile(`@[0-9]+`)
)

// gatewayResponse sends a request on a new connection.
func gatewayResponse(t *testing.T, addr, line string) string {
	t.Helper()
	method, rest, _ := strings.Cut(line, " ")
	path, rest, _ := strings.Cut(rest, " ")
	lines := 0
	if count, isStream := strings.CutPrefix(method, "STREAM-"); isStream {
		lines, _ = strconv.Atoi(count)
		method = http.MethodPost
	}
	header := http.Header{}
	for m := bracketed.FindStringSubmatch(rest); m != nil; m = bracketed.FindStringSubmatch(rest) {
		header.Add(m[1], m[2])
		rest = rest[len(m[0]):]
	}
	body := someBytes.ReplaceAllStringFunc(strings.ReplaceAll(rest, `\n`, "\n"), func(s string) string {
		n, _ := strconv.Atoi(s[1:])
		return base64.StdEncoding.EncodeToString(make([]byte, n))
	})
	r, err := http.NewRequestWithContext(testContext(t), method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header = header
	if host := header.Get("Host"); host != "" {
		r.Host = host
	}
	transport := &http.Transport{DisableKeepAlives: true, DisableCompression: true}
	defer transport.CloseIdleConnections()
	resp, err := transport.RoundTrip(r)
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	defer resp.Body.Close()
	return printResponse(t, line, resp, lines)
}

// printResponse prints the status, the sorted headers, and the given number of body lines. A count of 0 means
// all lines.
func printResponse(t *testing.T, line string, r *http.Response, lines int) string {
	t.Helper()
	var out strings.Builder
	fmt.Fprintf(&out, "%s\n", r.Status)
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		if name == "Date" || name == "Content-Length" || commonHeaders[name] == r.Header.Get(name) {
			continue
		}
		fmt.Fprintf(&out, "%s: %s\n", name, strings.Join(r.Header[name], " | "))
	}
	if len(r.TransferEncoding) > 0 {
		fmt.Fprintf(&out, "Transfer-Encoding: %s\n", r.TransferEncoding)
	}
	body := bufio.NewReader(r.Body)
	for n := 0; lines == 0 || n < lines; n++ {
		l, err := body.ReadString('\n')
		if l != "" {
			out.WriteString(canonical(l) + "\n")
		}
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatalf("%s: got error %v after the output %q", line, err, out.String())
		}
	}
	return out.String()
}

// commonHeaders are the headers of a typical response. They are left out of the transcript.
var commonHeaders = map[string]string{
	"Access-Control-Allow-Headers": "accept, content-type, authorization",
	"Access-Control-Allow-Methods": "POST, GET, OPTIONS, PUT, DELETE",
	"Access-Control-Allow-Origin":  "*",
	"Connection":                   "close",
}

// remaining matches the remaining TTL of a lease of 600 s.
var remaining = regexp.MustCompile(`"TTL":"5[4-9][0-9]"`)

// measured matches numbers that depend on the storage of a member.
var measured = regexp.MustCompile(
	`"(dbSize|dbSizeInUse|hash|raftIndex|raftAppliedIndex|remaining_bytes|blob)":("[^"]*"|[0-9]+)`,
)

// canonical removes differences between builds of the protobuf library, which are the number and
// kind of spaces. It also removes differences between runs: either side may notice a timeout first.
func canonical(line string) string {
	line = strings.ReplaceAll(strings.TrimSuffix(line, "\n"), "\u00a0", " ")
	line = strings.ReplaceAll(line, "  ", " ")
	var compact bytes.Buffer
	if json.Compact(&compact, []byte(line)) == nil {
		line = compact.String()
	}
	line = remaining.ReplaceAllString(line, `"TTL":"59?"`)
	line = strings.ReplaceAll(line, "stream terminated by RST_STREAM with error code: CANCEL", "context deadline exceeded")
	return measured.ReplaceAllString(line, `"$1":"?"`)
}
