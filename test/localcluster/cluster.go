package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

type options struct {
	bin, dir       string
	clients, peers []string      // host:port of each member
	restartDelay   time.Duration // how long a member that exited stays down
}

const (
	// permitTime is how long the members may take to create the cluster on the first run.
	permitTime = 10 * time.Minute
	// stopTime is how long the members get for a graceful shutdown before they are killed.
	stopTime = 3 * time.Second
)

// A cluster supervises the members. Only the goroutine that calls run uses it.
type cluster struct {
	options
	out     io.Writer
	members []*member
	events  chan event
	// served is set once any member has served clients during this run.
	served bool
}

type member struct {
	name, client, peer string
	process            *os.Process // nil if the member is not running
	ready              bool        // whether the current process has served clients
	restartAt          time.Time   // zero unless a restart is scheduled
	// afterKill is called when the process that a command killed has exited.
	afterKill func() error
	log       logFilter
}

// An event is either a line of a member's log, or the exit of its process.
type event struct {
	member *member
	line   string
	exit   *os.ProcessState
}

// run starts the members and executes the commands from in, until ctx is canceled or the user quits.
func run(ctx context.Context, o options, in io.Reader, out io.Writer) error {
	if len(o.clients) != len(o.peers) {
		return errors.New("-clients and -peers must list the same number of addresses")
	}
	if err := os.MkdirAll(o.dir, 0o700); err != nil {
		return err
	}
	c := &cluster{options: o, out: out, events: make(chan event)}
	for i := range o.peers {
		c.members = append(c.members, &member{name: "m" + strconv.Itoa(i+1), client: o.clients[i], peer: o.peers[i]})
	}
	c.printBanner()
	defer c.stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	commands := readLines(ctx, in)
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()

	err := c.each(c.start)
	for err == nil {
		select {
		case <-ctx.Done():
			return nil
		case line := <-commands:
			if line == "q" || line == "quit" {
				return nil
			}
			err = c.execute(line)
		case e := <-c.events:
			err = c.handle(e)
		case <-tick.C:
			err = c.each(c.restartIfDue)
		}
	}
	return err
}

// readLines sends the lines of in. It does not close the channel, so that the cluster keeps running without a terminal.
func readLines(ctx context.Context, in io.Reader) <-chan string {
	lines := make(chan string)
	go func() {
		for scanner := bufio.NewScanner(in); scanner.Scan(); {
			select {
			case lines <- strings.TrimSpace(scanner.Text()):
			case <-ctx.Done():
				return
			}
		}
	}()
	return lines
}

func (c *cluster) each(f func(*member) error) error {
	for _, m := range c.members {
		if err := f(m); err != nil {
			return err
		}
	}
	return nil
}

const commandHelp = `  kill m1    kill the member, and leave it down
  start m1   start it again
  wipe m1    kill it, delete its data, and start it with an empty disk
  quit       stop all members (or press Ctrl-C)
`

func (c *cluster) printBanner() {
	fmt.Fprintf(c.out, `Starting %d members. Their data and full logs are in %s; delete it to start over.

Try this in another terminal:
  export ETCDCTL_ENDPOINTS=%s
  %[4]s put greeting hello
  %[4]s get greeting
  %[4]s cluster status

Once the members serve clients, type a command here to see how the cluster handles a failure:
%s
`, len(c.members), c.dir, strings.Join(c.clients, ","), filepath.Join(c.bin, "etcdctl"), commandHelp)
}

// say prints one line about a member. The mark is '|' for the member's own log, and '*' for what happens to it.
func (c *cluster) say(m *member, mark rune, format string, args ...any) {
	fmt.Fprintf(c.out, "%s %s %c %s\n", time.Now().Format(time.TimeOnly), m.name, mark, fmt.Sprintf(format, args...))
}

// commandSyntax also accepts abbreviations such as "k1".
var commandSyntax = regexp.MustCompile(`^(k|kill|s|start|w|wipe) *m?(\d+)$`)

func (c *cluster) execute(line string) error {
	if line == "" {
		return nil
	}
	parts := commandSyntax.FindStringSubmatch(line)
	i := slices.IndexFunc(c.members, func(m *member) bool { return parts != nil && m.name == "m"+parts[2] })
	if i < 0 {
		fmt.Fprintf(c.out, "The members are m1 to m%d, and the commands are:\n%s", len(c.members), commandHelp)
		return nil
	}
	m := c.members[i]
	switch parts[1][0] {
	case 'k':
		return c.kill(m, func() error {
			c.say(m, '*', "killed; type \"start %s\" to start it again", m.name)
			return nil
		})
	case 'w':
		return c.kill(m, func() error { return c.wipe(m) })
	}
	if m.process != nil {
		c.say(m, '*', "already running")
		return nil
	}
	return c.start(m)
}

// kill ends the member's process as a crash would, and arranges for then to be called once it has exited.
func (c *cluster) kill(m *member, then func() error) error {
	m.restartAt = time.Time{}
	if m.process == nil {
		return then()
	}
	m.afterKill = then
	_ = m.process.Kill() // if the process has just exited, its event is on the way
	return nil
}

func (c *cluster) wipe(m *member) error {
	if err := os.RemoveAll(filepath.Join(c.dir, m.name)); err != nil {
		return err
	}
	c.say(m, '*', "killed, and its data deleted")
	return c.start(m)
}

func (c *cluster) restartIfDue(m *member) error {
	if m.restartAt.IsZero() || time.Now().Before(m.restartAt) {
		return nil
	}
	return c.start(m)
}

// createdFile returns the name of the file that records that the cluster has been created. From then on the members
// get no permit to create one, so that wiping every disk shows what would happen in production.
func (c *cluster) createdFile() string { return filepath.Join(c.dir, "created") }

func (c *cluster) logFile(m *member) string { return filepath.Join(c.dir, m.name+".log") }

func (c *cluster) command(m *member) *exec.Cmd {
	cmd := exec.Command(filepath.Join(c.bin, "etcd"),
		"--name="+m.name,
		"--data-dir="+filepath.Join(c.dir, m.name),
		"--peers=http://"+strings.Join(c.peers, ",http://"),
		"--listen-peer-urls=http://"+m.peer,
		"--listen-client-urls=http://"+m.client,
	)
	if _, err := os.Stat(c.createdFile()); err != nil {
		cmd.Args = append(cmd.Args, "--bootstrap-until="+time.Now().Add(permitTime).Format(time.RFC3339))
	}
	// A variable that is meant for another member would conflict with these flags.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(entry string) bool {
		return strings.HasPrefix(entry, "ETCD_") || strings.HasPrefix(entry, "KEELSON_")
	})
	return cmd
}

func (c *cluster) start(m *member) error {
	file, err := os.OpenFile(c.logFile(m), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	cmd := c.command(m)
	stderr, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return errors.Join(err, file.Close())
	}
	m.process, m.ready, m.restartAt, m.log = cmd.Process, false, time.Time{}, logFilter{}
	c.say(m, '*', "started as process %d", cmd.Process.Pid)
	go func() {
		lines := bufio.NewReader(stderr)
		for {
			line, err := lines.ReadString('\n')
			if err != nil {
				break
			}
			_, _ = file.WriteString(line) // a full disk must not stop the output on the terminal
			c.events <- event{member: m, line: line}
		}
		_ = file.Close()
		_ = cmd.Wait() // the result is in ProcessState
		c.events <- event{member: m, exit: cmd.ProcessState}
	}()
	return nil
}

func (c *cluster) handle(e event) error {
	m := e.member
	if e.line == "" {
		return c.exited(m, e.exit)
	}
	entry := parseEntry(e.line)
	if m.ready || !strings.HasPrefix(entry.msg, servingPrefix) {
		if text, ok := m.log.show(entry, time.Now()); ok {
			c.say(m, '|', "%s", text)
		}
		return nil
	}
	m.ready, c.served = true, true
	c.say(m, '*', "serving clients on %s", m.client)
	return os.WriteFile(c.createdFile(), nil, 0o600)
}

func (c *cluster) exited(m *member, state *os.ProcessState) error {
	afterKill := m.afterKill
	m.process, m.afterKill = nil, nil
	failedToStart := !m.ready && state.ExitCode() > 0
	switch {
	case afterKill != nil:
		return afterKill()
	case failedToStart && !c.served:
		return fmt.Errorf("%s could not start; its log is %s", m.name, c.logFile(m))
	case failedToStart:
		c.say(m, '*', "could not start; type \"start %s\" to try again", m.name)
	default:
		c.say(m, '*', "exited (%v); restarting it in %v", state, c.restartDelay)
		m.restartAt = time.Now().Add(c.restartDelay)
	}
	return nil
}

// stop stops all members and waits until they have exited.
func (c *cluster) stop() {
	running := 0
	for _, m := range c.members {
		if m.process == nil {
			continue
		}
		running++
		process := m.process
		if err := process.Signal(os.Interrupt); err != nil { // Windows cannot send this signal
			_ = process.Kill()
		}
		timer := time.AfterFunc(stopTime, func() { _ = process.Kill() })
		defer timer.Stop()
	}
	for running > 0 {
		e := <-c.events
		if e.line == "" {
			running--
		}
	}
	fmt.Fprintln(c.out, "\nAll members have stopped.")
}
