package e2e

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	// These imports defeat the test cache for the other programs, as in main_test.go.
	_ "keelson/internal/cli/etcdctl"
	_ "keelson/internal/cli/etcdutl"
	"keelson/test/harness"
)

// TestDocs runs the commands of all pages, from top to bottom, and compares their output with the
// page:
//
//	```sh                   commands. The blocks of a page share one shell
//	# text                  on a separate line: a comment
//	command   # text        the command prints this line. "Error: ..." means that it fails
//	```go, ```python        a program, which also runs
//	```text                 the expected output, in order, of the preceding program or command
//	...                     in a comment or text: any text
//	etcd --name m1 ...      runs in another terminal. If the name is used again, the old server is stopped first
//	make ...                does not run: it needs the repository
//	<!-- test: STEP -->     a hidden test step, run by script.step
//	```console              does not run: systemd, containers, other machines
//
// If a page starts no server, there is one on 127.0.0.1:2379. Addresses of 127.0.0.1 are replaced
// by free ports. Directories that belong to root are replaced with ones in the directory of the test.
func TestDocs(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	buildTools(t)
	pages := append(must(filepath.Glob(repoRoot+"/docs/*/*.md"))(t), repoRoot+"/README.md")
	for _, name := range pages {
		text := string(must(os.ReadFile(name))(t))
		if strings.Contains(text, "\n```sh\n") {
			t.Run(filepath.Base(name), func(t *testing.T) {
				t.Parallel()
				typePage(t, text)
			})
		}
	}
}

// TestLinks checks that every file that a page links to exists.
func TestLinks(t *testing.T) {
	t.Parallel()
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "docs/*/*/*.md", "bench/*.md"} {
		for _, name := range must(filepath.Glob(filepath.Join(repoRoot, pattern)))(t) {
			for _, link := range markdownLink.FindAllStringSubmatch(string(must(os.ReadFile(name))(t)), -1) {
				if _, err := os.Stat(filepath.Join(filepath.Dir(name), link[1])); err != nil {
					t.Errorf("%s has a broken link: %v", name, err)
				}
			}
		}
	}
}

// TestErrorTexts checks that every error quoted in docs/operate/troubleshooting.md appears in the source of
// the programs, unless it comes from the operating system.
func TestErrorTexts(t *testing.T) {
	t.Parallel()
	var source strings.Builder
	err := filepath.WalkDir(filepath.Join(repoRoot, "internal"), func(name string, _ os.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") {
			source.Write(must(os.ReadFile(name))(t))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(&source, syscall.EADDRINUSE, syscall.EADDRNOTAVAIL, syscall.EACCES)
	page := string(must(os.ReadFile(filepath.Join(repoRoot, "docs", "operate", "troubleshooting.md")))(t))
	rows := regexp.MustCompile("(?m)^\\| (`.*?`) \\|").FindAllStringSubmatch(page, -1)
	if len(rows) < 20 {
		t.Errorf("the page lists %d errors, want at least 20", len(rows))
	}
	for _, row := range rows {
		for _, text := range strings.Split(strings.Trim(row[1], "`"), "`, `") {
			for _, part := range strings.Split(text, "...") {
				if !strings.Contains(source.String(), part) {
					t.Errorf("the documented error text %q does not appear in the source", part)
				}
			}
		}
	}
}

var (
	markdownLink = regexp.MustCompile(`\]\(([^):#\s]+)[^):]*\)`)
	pagePart     = regexp.MustCompile("(?s)\n```(sh|text|go|python)\n(.*?)```|<!-- test: (.*?) -->")
	startServer  = regexp.MustCompile(`^(?:\S*/)?etcd --name (\S+)`)
	rootsPlaces  = regexp.MustCompile(`/(usr/local|var/lib|etc/etcd)\b`)
)

func typePage(t *testing.T, text string) {
	s := &script{docSession: newDocSession(t), commands: map[string]string{}}
	s.exports = append(s.exports, "PATH="+harness.BinDir()+":"+os.Getenv("PATH"))
	if !strings.Contains(text, "etcd --name") {
		s.serve(
			s.translate(
				"bin/etcd --name default --bcrypt-cost 4 --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 " +
					"--listen-peer-urls http://127.0.0.1:2380 --initial-advertise-peer-urls http://127.0.0.1:2380 --initial-cluster default=http://127.0.0.1:2380",
			),
		)
	}
	sh := s.openShell()
	sh.run("export ETCDCTL_ENDPOINTS=" + s.translate("127.0.0.1:2379"))
	printed := ""
	for _, part := range pagePart.FindAllStringSubmatch(text, -1) {
		switch {
		case part[3] != "":
			s.step(part[3], s.translate(part[3]))
		case part[1] == "text":
			wantLines(t, printed, strings.Split(strings.TrimSuffix(part[2], "\n"), "\n"))
		case part[1] != "sh":
			file := filepath.Join(s.home, "main."+part[1])
			if err := os.WriteFile(file, []byte(s.translate(part[2])), 0o600); err != nil {
				t.Fatal(err)
			}
			run := "python3 main.python"
			if part[1] == "go" { // use the modules of this repository
				run = harness.BuildPackage(t, repoRoot, file)
			}
			printed = sh.enter(run)
		default:
			for _, command := range commandsOf(part[2]) {
				printed = sh.enter(command)
			}
		}
	}
}

// commandsOf splits a block into commands. A command has several lines if a line ends with a
// backslash, or if it has a here-document.
func commandsOf(block string) (commands []string) {
	command, end := "", ""
	for line := range strings.Lines(block) {
		if command == "" &&
			(strings.TrimSpace(line) == "" || strings.HasPrefix(line, "#") || strings.HasPrefix(line, "make ")) {
			continue
		}
		command += line
		if _, word, ok := strings.Cut(line, "<<'"); ok && end == "" {
			end, _, _ = strings.Cut(word, "'")
		} else if strings.TrimSpace(line) == end {
			end = ""
		}
		if end == "" && !strings.HasSuffix(line, "\\\n") {
			commands = append(commands, strings.TrimSpace(command))
			command = ""
		}
	}
	return commands
}

// wantLines checks that the printed output contains the given lines, in order.
func wantLines(t *testing.T, printed string, lines []string) {
	t.Helper()
	if !hasLines(printed, lines) {
		t.Fatalf("it printed\n%s\nthe page says\n%s", printed, strings.Join(lines, "\n"))
	}
}

func hasLines(printed string, lines []string) bool {
	pattern := "(?s)"
	for _, line := range lines {
		pattern += `(?:^|\n)[ \t]*` + strings.ReplaceAll(
			regexp.QuoteMeta(strings.TrimSpace(line)),
			`\.\.\.`,
			"[^\n]*",
		) + `[ \t]*(?:$|\n).*?`
	}
	return regexp.MustCompile(pattern).MatchString(strings.ReplaceAll(printed, "\n", "\n\n"))
}

// shell is a bash process. It keeps variables and jobs between commands.
type shell struct {
	s   *docSession
	in  io.Writer
	out *harness.Log
	n   int // number of commands so far
}

func (s *docSession) openShell() *shell {
	s.t.Helper()
	cmd := exec.Command("bash", "-o", "pipefail")
	cmd.Dir, cmd.SysProcAttr = s.home, &syscall.SysProcAttr{Setpgid: true}
	cmd.Env = append(harness.Environ(), s.exports...)
	sh := &shell{s: s, in: must(cmd.StdinPipe())(s.t), out: harness.NewLog()}
	cmd.Stdout, cmd.Stderr = sh.out, sh.out
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
	})
	// If the test is killed, bash exits when its standard input is closed, and kills its jobs on the way out.
	fmt.Fprintln(sh.in, "trap 'kill $(jobs -p)' EXIT")
	return sh
}

// enter runs a command and returns its output. It retries until the output matches the page, because a
// cluster or a background watch may need time.
func (sh *shell) enter(command string) string {
	t := sh.s.t
	t.Helper()
	command, want, checked := strings.Cut(command, " # ")
	want = sh.s.translate(want)
	command = sh.s.translate(rootsPlaces.ReplaceAllString(command, sh.s.home+"$0"))
	if name := startServer.FindStringSubmatch(command); name != nil {
		sh.s.kill(name[1])
		sh.s.serve(command)
		return ""
	}
	for name, p := range sh.s.servers {
		if _, ok := p.Log.Await(t, readyLine); !ok && p.Cmd.ProcessState.ExitCode() != 0 {
			t.Fatalf("%s exited with %v before it was ready", name, p.Cmd.ProcessState)
		}
	}
	first := ""
	for end := time.Now().Add(patience / 2); ; {
		printed, code := sh.run(command)
		if (code != "0") == strings.HasPrefix(want, "Error: ") && (!checked || hasLines(printed, []string{want})) {
			return printed
		}
		if first == "" {
			first = fmt.Sprintf("%s\nended with %s and printed\n%s\nthe page says\n%s", command, code, printed, want)
		}
		if time.Now().After(end) {
			t.Fatalf("still failing at the deadline: %v", first)
		}
	}
}

// run returns what a command printed, on either stream, and its exit code.
func (sh *shell) run(command string) (printed, code string) {
	sh.s.t.Helper()
	sh.n++
	end := fmt.Sprintf("-- command %d ended with ", sh.n)
	before := len(sh.out.String())
	fmt.Fprintf(sh.in, "{ %s\n} </dev/null\necho \"\n%s$?\"\n", command, end)
	line, ok := sh.out.Await(sh.s.t, end)
	if !ok {
		sh.s.t.Fatalf("%s ended the shell", command)
	}
	printed, _, _ = strings.Cut(sh.out.String()[before:], "\n"+end)
	return printed, strings.TrimPrefix(line, end)
}

// docSession holds a directory with the programs in bin, the environment variables for all commands, and the
// servers that the page runs in other terminals.
type docSession struct {
	t       *testing.T
	home    string
	ports   map[string]string
	exports []string
	servers map[string]*harness.Process // by name
}

func newDocSession(t *testing.T) *docSession {
	s := &docSession{t: t, home: t.TempDir(), ports: map[string]string{}, servers: map[string]*harness.Process{}}
	if err := os.Symlink(harness.BinDir(), filepath.Join(s.home, "bin")); err != nil {
		t.Fatal(err)
	}
	return s
}

var loopbackPort = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// translate replaces the ports of the page with free ones.
func (s *docSession) translate(text string) string {
	return loopbackPort.ReplaceAllStringFunc(text, func(addr string) string {
		if s.ports[addr] == "" {
			s.ports[addr] = freeAddr(s.t)
		}
		return s.ports[addr]
	})
}

// serve starts a server, as in another terminal.
func (s *docSession) serve(text string) {
	s.t.Helper()
	name := regexp.MustCompile(`--name (\S+)`).FindStringSubmatch(text)[1]
	s.servers[name] = harness.Start(s.t, s.command("exec "+strings.TrimSpace(text)))
}

// kill kills the server with this name, if there is one.
func (s *docSession) kill(name string) {
	if p := s.servers[name]; p != nil {
		p.Kill()
		delete(s.servers, name)
	}
}

func (s *docSession) command(line string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), "bash", "-e", "-o", "pipefail", "-c", line)
	cmd.Dir, cmd.SysProcAttr = s.home, harness.DieWithParent()
	cmd.Env = append(harness.Environ(), s.exports...)
	return cmd
}
