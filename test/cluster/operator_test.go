package cluster

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"keelson/internal/telemetry/diagnosis"
	"keelson/test/harness"
)

// This file plays the operator of a scene, who knows only what the tools say.

// operatorPause is added to each wait that runs etcdctl, because all incidents do that at the same time.
const operatorPause = 500 * time.Millisecond

// shell returns a command that runs in the operator's shell, where the endpoints are in the environment.
func (s *scene) shell(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", "-c", "exec env "+line)
	cmd.Env = slices.Concat(harness.Environ(), s.env, []string{
		"PATH=" + harness.BinDir() + string(os.PathListSeparator) + os.Getenv("PATH"),
		"ETCDCTL_ENDPOINTS=" + strings.Join(s.endpoints(s.reachable), ","),
	})
	return cmd
}

// execute runs a command line. The error includes all of its output.
func (s *scene) execute(line string) (stdout []byte, exitCode int, err error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	var stderr bytes.Buffer
	cmd := s.shell(ctx, line)
	cmd.Stderr = &stderr
	stdout, err = cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", line, err, stdout, &stderr)
	}
	return stdout, cmd.ProcessState.ExitCode(), err
}

// diagnose runs `etcdctl cluster status`, and checks what must hold for every result.
func (s *scene) diagnose() (*diagnosis.Diagnosis, error) {
	wait(s.t.Context(), operatorPause)
	out, code, err := s.execute("etcdctl cluster status -w json")
	d := new(diagnosis.Diagnosis)
	if decodeErr := json.Unmarshal(out, d); decodeErr != nil {
		return nil, errors.Join(err, decodeErr)
	}
	want := 0
	switch {
	case !d.Writable:
		want = 2
	case !d.Healthy:
		want = 1
	}
	if code != want {
		s.t.Fatalf("cluster status: exit code %d, want %d for %s", code, want, out)
	}
	s.checkNoRashRemoval(d.Problems)
	return d, nil
}

func isRemoval(step diagnosis.Step) bool { return strings.Contains(step.Command, "member remove") }

// checkNoRashRemoval accepts a removal only as the last resort for a victim that may have been silent for long enough.
func (s *scene) checkNoRashRemoval(problems []diagnosis.Problem) {
	for _, p := range problems {
		for _, step := range p.Steps {
			isDue := time.Since(s.began) >= diagnosis.RemovalDelay && slices.Equal(p.Members, namesOf(s.victims))
			if isRemoval(step) && (!isDue || !step.LastResort) {
				s.t.Fatalf("the advice for %q includes %+v, want no removal", p.Sentence, step)
			}
		}
	}
}

// awaitRecovery waits until `etcdctl cluster status` finds three healthy members and exits with code 0.
func (s *scene) awaitRecovery() {
	s.t.Helper()
	s.await("the cluster is healthy", func() error {
		d, err := s.diagnose()
		if err == nil && (!d.Healthy || !d.Writable || d.FailureTolerance != 1) {
			return fmt.Errorf("%s %+v", d.Summary, d.Problems)
		}
		return err
	})
}

func namesOf(ms []*machine) (names []string) {
	for _, m := range ms {
		names = append(names, m.name)
	}
	slices.Sort(names)
	return names
}

func patternFor(text string, victims []*machine) *regexp.Regexp {
	return regexp.MustCompile(strings.ReplaceAll(text, "WHO", strings.Join(namesOf(victims), " and ")))
}

// find returns the problem that describes the incident. On a busy machine there may be others as well.
func (in incident) find(problems []diagnosis.Problem, victims []*machine) (diagnosis.Problem, error) {
	says := patternFor(in.says, victims)
	for _, p := range problems {
		isNamed := victims == nil || in.spreads || slices.Equal(p.Members, namesOf(victims))
		hasAdvice := !in.lastResort || slices.ContainsFunc(p.Steps, isRemoval)
		if p.Kind == in.kind && isNamed && hasAdvice && says.MatchString(p.Sentence+" "+p.Context) {
			return p, nil
		}
	}
	return diagnosis.Problem{}, fmt.Errorf("got %+v, want %s of %q with %q", problems, in.kind, namesOf(victims), says)
}

// checkProbe asks a member that is not a victim.
func (s *scene) checkProbe(in incident) error {
	i := slices.IndexFunc(s.reachable, func(m *machine) bool { return !slices.Contains(s.victims, m) })
	_, body, err := s.request(s.reachable[i], http.MethodGet, "/readyz?verbose")
	if want := patternFor(cmp.Or(in.probe, in.says), s.victims); err == nil && !want.MatchString(body) {
		return fmt.Errorf("got %q from %s, want a match for %q", body, s.reachable[i].name, want)
	}
	return err
}

var (
	memberName = regexp.MustCompile(`\bm\d\b`)
	flagValue  = regexp.MustCompile(`--[\w-]+=\w+`)
)

// follow carries out one step. It does the physical work that the title asks for, on the machines that the title
// names, and runs the command as it is printed.
func (s *scene) follow(step diagnosis.Step) {
	s.t.Logf("following the step %q %s", step.Title, step.Command)
	var named []*machine
	for _, m := range s.machines {
		if slices.Contains(memberName.FindAllString(step.Title, -1), m.name) {
			named = append(named, m)
		}
	}
	switch asks := func(prefix string) bool { return strings.HasPrefix(step.Title, prefix) }; {
	case asks("Start "):
		s.start(named...)
	case asks("Repair the network"):
		s.faults.heal()
	case asks("Free up space on the disk"):
		s.onDisks(named, (*disk).free)
	case asks("Find out what slows down the disk"):
		s.onDisks(named, func(d *disk) error { return d.slow(0) })
	case asks("Repair the backup repository"):
		s.mountRepository("volume")
	case asks("Replace the certificate files"):
		for _, m := range named {
			s.issueCertificate(m, year)
		}
	case asks("Stop the client " + greedyAddress):
		s.stopGreedy()
	case asks("If you cannot "): // This operator can.
	case strings.HasPrefix(step.Text, "Start the members with "):
		s.restartWith(flagValue.FindAllString(step.Text, -1))
	case step.Command == "":
		s.t.Fatalf("the operator does not know how to follow the step %+v", step)
	}
	if step.Command != "" {
		s.await("the suggested command succeeds", func() error { return s.runSuggested(step.Command) })
	}
	if strings.HasSuffix(step.Title, "add a new member.") {
		s.addAgain(s.victims[0])
	}
}

// runSuggested runs a command. It may fail for a while on a busy machine, and a failed attempt may still take effect.
func (s *scene) runSuggested(line string) error {
	_, _, err := s.execute(line)
	if err == nil {
		return nil
	}
	s.t.Log(err)
	d, statusErr := s.diagnose()
	if statusErr != nil {
		return err
	}
	isVictim := func(m *diagnosis.Member) bool { return slices.Contains(namesOf(s.victims), m.Name) }
	isOtherLeader := func(m *diagnosis.Member) bool { return m.Role == diagnosis.Leader && !isVictim(m) }
	switch {
	case strings.Contains(line, "move-leader") && slices.ContainsFunc(d.Members, isOtherLeader),
		strings.Contains(line, "member remove") && !slices.ContainsFunc(d.Members, isVictim),
		strings.Contains(line, "compact") && strings.Contains(err.Error(), "has been compacted"):
		return nil
	}
	return err
}

func (s *scene) onDisks(ms []*machine, repair func(*disk) error) {
	for _, m := range ms {
		if d := s.disks[m]; d != nil {
			s.must(repair(d))
		}
	}
}

// restartWith restarts the members one at a time with additional flags.
func (s *scene) restartWith(flags []string) {
	s.flags = append(s.flags, flags...)
	for _, m := range s.machines {
		s.stop(m)
		s.start(m)
		s.readAll(m, "written/")
	}
}

// addAgain adds a new member on a machine whose member was removed.
func (s *scene) addAgain(m *machine) {
	s.await(m.name+" is added", func() error {
		_, _, err := s.execute("etcdctl member add " + m.name + " --peer-urls " + s.url(m.at.peerAddr))
		if err != nil && strings.Contains(err.Error(), "Peer URLs already exists") {
			return nil // An attempt that timed out has taken effect.
		}
		return err
	})
	m.flags = append(m.flags, "--initial-cluster-state=existing")
	s.start(m)
}

// A consoleSession uses `etcdctl console` as its pages do.
type consoleSession struct {
	origin string
	proof  string
	client *http.Client
}

func (s *scene) openConsole() {
	var link string
	s.await("the console starts", func() error {
		p := harness.Start(s.t, s.shell(s.t.Context(), "etcdctl console"))
		line, ok := p.Log.Await(s.t, "/#c=")
		if !ok {
			return fmt.Errorf("it has exited: %s", p.Log)
		}
		link = line[strings.LastIndex(line, "http://"):]
		return nil
	})
	origin, code, _ := strings.Cut(strings.TrimSpace(link), "/#c=")
	jar, err := cookiejar.New(nil)
	s.must(err)
	s.console = &consoleSession{origin: origin, client: &http.Client{Jar: jar, Timeout: patience}}
	var session struct{ Proof string }
	s.must(s.console.call(s.t.Context(), "login", fmt.Sprintf(`{"code":%q}`, code), &session))
	s.console.proof = session.Proof
}

func (c *consoleSession) call(ctx context.Context, name, request string, response any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.origin+"/api/"+name, strings.NewReader(request))
	if err != nil {
		return err
	}
	req.Header.Set("Origin", c.origin)
	req.Header.Set("X-Keelson-Console", "1")
	req.Header.Set("X-Keelson-Proof", c.proof)
	resp, err := c.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("/api/%s: got %s %q, want 200", name, resp.Status, body)
	}
	return json.Unmarshal(body, response)
}

// consoleProblems returns the problems on the console's overview. Their levels are the names of the console's symbols.
func (s *scene) consoleProblems() ([]diagnosis.Problem, error) {
	var overview struct{ Problems []diagnosis.Problem }
	err := s.console.call(s.t.Context(), "overview", "{}", &overview)
	s.checkNoRashRemoval(overview.Problems)
	return overview.Problems, err
}

func (s *scene) checkConsoleHealthy() error {
	problems, err := s.consoleProblems()
	if slices.ContainsFunc(problems, func(p diagnosis.Problem) bool { return p.Level != "info" }) {
		return fmt.Errorf("it shows %+v", problems)
	}
	return err
}
