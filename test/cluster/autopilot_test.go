package cluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/test/harness"
)

var autopilotLong = flag.Bool("autopilot.long", false, "also run the slow tests of autopilot")

func skipUnlessLong(t *testing.T) {
	t.Helper()
	skipIfShort(t)
	if !*autopilotLong {
		t.Skip("slow test; run make -C test autopilot-long")
	}
}

// permit lets the peers create an empty cluster at any time, so that only the other rules can keep them from it.
const permit = "--bootstrap-until=always"

// TestAutopilot runs clusters with --peers through the situations that have destroyed clusters under other tools.
func TestAutopilot(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	harness.Program(t, "etcdctl")
	harness.Program(t, "etcdutl")
	// The scenarios mostly wait, so they all run at once, whatever -parallel says.
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, scenario := range []struct {
		name string
		long bool
		play func(*testing.T)
	}{
		{"waiting", false, playWaiting},
		{"simultaneous-starts", false, playSimultaneousStarts},
		{"simultaneous-inits", false, playSimultaneousInits},
		{"two-disks-lost", false, playTwoDisksLost},
		{"two-disks-lost-with-backups", true, playTwoDisksLostWithBackups},
		{"backups-deleted", false, playBackupsDeleted},
		{"stopping", false, playStopping},
		{"one-disk-lost", false, playOneDiskLost},
		{"one-disk-lost-behind-partition", true, playDiskLostBehindPartition},
		{"two-of-five-disks-lost", true, playTwoOfFiveDisksLost},
		{"new-addresses", false, func(t *testing.T) { playNewAddresses(t, 3, 4, 5) }},
		{"swapped-addresses", true, func(t *testing.T) { playNewAddresses(t, 1, 2, 0) }},
		{"certificates", false, playCertificates},
		{"passwords", true, playPasswords},
		{"snapshot", true, func(t *testing.T) { playSnapshot(t, false) }},
		{"snapshot-encrypted", false, func(t *testing.T) { playSnapshot(t, true) }},
		{"encrypted-backups", true, playEncryptedBackups},
		{"damaged-log", false, playDamagedLog},
		{"from-keelson", true, func(t *testing.T) { playAddFlag(t, serverBinary) }},
		{"from-etcd-3.5", true, func(t *testing.T) { playAddFlag(t, etcdBinary(t, "3.5")) }},
		{"from-etcd-3.6", true, func(t *testing.T) { playAddFlag(t, etcdBinary(t, "3.6")) }},
		{"from-etcd-3.7", false, func(t *testing.T) { playAddFlag(t, etcdBinary(t, "3.7")) }},
	} {
		wg.Go(func() {
			t.Run(scenario.name, func(t *testing.T) {
				if scenario.long {
					skipUnlessLong(t)
				}
				scenario.play(t)
			})
		})
	}
}

// playWaiting checks what a peer without a cluster tells systemd, probes and Prometheus, and that SIGTERM stops it.
func playWaiting(t *testing.T) {
	f := newFleet(t, 3)
	m := f.machines[0]
	dir, err := os.MkdirTemp("", "notify") // the path of a socket must be short
	f.must(err)
	defer os.RemoveAll(dir)
	socket, err := net.ListenPacket("unixgram", filepath.Join(dir, "socket"))
	if err != nil {
		t.Skipf("no unix sockets: %v", err)
	}
	defer socket.Close()
	m.env = []string{"NOTIFY_SOCKET=" + socket.LocalAddr().String()}
	f.start(m)

	f.must(socket.SetReadDeadline(time.Now().Add(patience)))
	message := make([]byte, 1024)
	n, _, err := socket.ReadFrom(message)
	if err != nil || !strings.Contains(string(message[:n]), "READY=1") {
		t.Fatalf("the notification of systemd: got %q and the error %v, want READY=1", message[:n], err)
	}
	f.must(f.checkPage(m, "/livez", http.StatusOK, ""))
	f.awaitWaiting("does not respond. It may have the data", m)
	f.must(f.checkPage(m, "/metrics", http.StatusOK, `keelson_autopilot_state{state="waiting"} 1`))
	f.must(f.checkPage(m, "/metrics", http.StatusOK, "keelson_autopilot_may_bootstrap 0"))

	f.start(f.machines[1:]...)
	const reason = "all 3 peers are empty, and there is no backup. For a new cluster, run: etcdctl cluster init"
	f.awaitWaiting(reason, f.machines...)
	m.log.Await(t, reason)
	f.wantRejected("all 3 peers are empty", "cluster", "status", "--command-timeout=1m")
	f.stop(f.machines...)
}

// rounds returns how often a race is repeated.
func rounds() int {
	if *autopilotLong {
		return 10
	}
	return 1
}

// wantOneCluster checks that all machines form one cluster, and that no other cluster was ever begun.
func (f *fleet) wantOneCluster(earlier int) (id string) {
	f.t.Helper()
	status := f.awaitHealthy()
	f.wantMembers(f.ids())
	f.wantKeys()
	f.put("a")
	f.wantKeys("a")
	created := -earlier
	for _, m := range f.machines {
		created += strings.Count(m.log.String(), "creating a new, empty cluster")
	}
	if created != 1 {
		f.t.Fatalf("the peers have created %d clusters, want 1", created)
	}
	return status.Cluster
}

func playSimultaneousStarts(t *testing.T) {
	f := newFleet(t, 3, permit)
	var ids []string
	for round := range rounds() {
		f.wipe(f.machines...)
		f.start(f.machines...)
		id := f.wantOneCluster(round)
		if slices.Contains(ids, id) {
			t.Fatalf("the new cluster has the ID %s of an earlier one, want a random ID", id)
		}
		ids = append(ids, id)
	}
}

func playSimultaneousInits(t *testing.T) {
	f := newFleet(t, 3)
	for round := range rounds() {
		f.wipe(f.machines...)
		f.start(f.machines...)
		f.awaitWaiting("all 3 peers are empty", f.machines...)
		var outs [3]string
		var codes [3]int
		var wg sync.WaitGroup
		for i := range f.machines {
			wg.Go(func() { outs[i], codes[i] = f.ctl(f.machines[i:i+1], "cluster", "init") })
		}
		wg.Wait()
		winner := slices.Index(codes[:], 0)
		if winner < 0 || slices.Contains(codes[winner+1:], 0) {
			t.Fatalf("three simultaneous commands: got the exit codes %v, want one success\n%q", codes, outs)
		}
		id := f.wantOneCluster(round)
		if !strings.Contains(outs[winner], "Cluster "+id+" is open") {
			t.Fatalf("the successful command printed %q, want the ID %s", outs[winner], id)
		}
	}
}

// loseTwoDisks starts two empty peers while the only one with data is down, and then brings that one back. Neither its
// silence nor the majority of the empty peers may lead to an empty cluster.
func (f *fleet) loseTwoDisks() {
	f.t.Helper()
	lost, survivor := f.machines[:2], f.machines[2]
	f.kill(f.machines...)
	f.wipe(lost...)
	f.flags = append(f.flags, permit)
	f.start(lost...)
	silent := "2 of 3 peers are empty, and " + survivor.at.peerAddr + " does not respond"
	f.wantNoCluster(silent, lost...)
	f.wantRejected("It may have the data", "cluster", "init", "--command-timeout=2s")

	f.start(survivor)
	f.wantNoCluster("run: etcdctl cluster recover", lost...)
	f.wantRejected("has the data of cluster", "cluster", "init")
	f.mustCtl("cluster", "recover", "--dry-run")
	f.must(f.checkWaiting("", f.machines...))
	f.mustCtl("cluster", "recover", "--yes")
	f.awaitHealthy()
	if !slices.ContainsFunc(f.filesWith(survivor, valueOf("old")), isSetAside) {
		f.t.Errorf("%s has not kept the files of the lost cluster", survivor.name)
	}
}

func isSetAside(path string) bool { return strings.Contains(path, "member.before-") }

func playTwoDisksLost(t *testing.T) {
	f := newFleet(t, 3)
	f.create()
	f.put("old")
	f.wantKeys("old")
	f.loseTwoDisks()
	f.put("new")
	f.wantKeys("old", "new")
}

// useBackups makes the machines back up to a directory, and returns its URL.
func (f *fleet) useBackups() string {
	dir := filepath.Join(f.dir, "backups")
	f.must(os.Mkdir(dir, 0o700))
	url := "file://" + filepath.ToSlash(dir)
	f.flags = append(f.flags, "--backup-url="+url, "--backup-log-interval=1s")
	return url
}

// backUp waits for a full backup.
func (f *fleet) backUp() {
	f.t.Helper()
	f.await("a backup is made", func() error {
		out, code := f.ctl(f.machines, "backup", "now", "--wait")
		if code != 0 {
			return errors.New(out)
		}
		return nil
	})
}

// playTwoDisksLostWithBackups also checks that the latest backup never comes from an empty cluster.
func playTwoDisksLostWithBackups(t *testing.T) {
	f := newFleet(t, 3, "--initial-cluster-state=new")
	url := f.useBackups()
	f.create()
	f.put("old")
	f.wantKeys("old")
	f.backUp()
	f.loseTwoDisks()
	f.put("new")
	f.wantKeys("old", "new")
	f.backUp()
	f.mustUtl("backup", "export", url, "-o", "latest.db")
	latest, err := os.ReadFile(filepath.Join(f.dir, "latest.db"))
	f.must(err)
	for _, key := range []string{"old", "new"} {
		if !bytes.Contains(latest, []byte(valueOf(key))) {
			t.Errorf("the latest backup lacks the key %q", key)
		}
	}
}

// playBackupsDeleted loses all disks, and then the backups too. That looks like the first day, but the permit is over.
func playBackupsDeleted(t *testing.T) {
	f := newFleet(t, 3, "--bootstrap-until="+time.Now().Add(-time.Minute).Format(time.RFC3339))
	f.useBackups()
	f.create()
	f.backUp()
	f.wipe(f.machines...)
	f.start(f.machines...)
	f.awaitWaiting("etcdctl cluster init --from-backup", f.machines...)
	f.wantRejected("holds backups", "cluster", "init")

	generations, err := filepath.Glob(filepath.Join(f.dir, "backups", "*"))
	f.must(err)
	for _, path := range generations {
		f.must(os.RemoveAll(path))
	}
	f.wantNoCluster("there is no backup", f.machines...)
}

// playStopping checks that stopping never changes the members, whether all of them stop at once or one stays away.
func playStopping(t *testing.T) {
	f := newFleet(t, 3)
	f.create()
	f.put("a")
	ids := f.ids()
	f.stop(f.machines...)
	f.start(f.machines[1:]...)
	f.hold("a stopped member stays", func() error { return f.checkMembers(ids, f.machines[1:]...) })
	f.start(f.machines[0])
	f.awaitHealthy()
	f.wantMembers(ids)
	f.wantKeys("a")
}

// watchVoters checks in the background that there is never more than one voter missing, and never one too many. The
// second would mean that a replacement votes before the lost member is gone.
func (f *fleet) watchVoters(through *machine) (stop func()) {
	cli := f.client(through)
	size, sawGap := len(f.machines), false
	halt := f.repeat("the number of voters is safe", fleetPoll/2, func(ctx context.Context) error {
		resp, err := cli.MemberList(ctx, clientv3.WithSerializable())
		if err != nil {
			return err
		}
		voters := 0
		for _, m := range resp.Members {
			if !m.IsLearner {
				voters++
			}
		}
		if voters < size-1 || voters > size {
			return fmt.Errorf("got the members %v, want %d or %d voters", resp.Members, size-1, size)
		}
		sawGap = sawGap || voters == size-1
		return nil
	})
	return func() {
		f.t.Helper()
		halt()
		if !sawGap {
			f.t.Error("the lost voter was never seen to be gone before its replacement was promoted")
		}
	}
}

// wantReplaced waits for a healthy cluster, and checks that exactly the given machines have new member IDs.
func (f *fleet) wantReplaced(before []uint64, replaced ...*machine) {
	f.t.Helper()
	f.awaitHealthy()
	after := f.ids()
	for i, m := range f.machines {
		got, want := after[i] != before[i], slices.Contains(replaced, m)
		if got != want {
			f.t.Errorf("%s has the ID %x after %x: replaced is %t, want %t", m.name, after[i], before[i], got, want)
		}
	}
	f.wantMembers(after)
}

// playOneDiskLost replaces the disk of a follower, unnoticed by a client that has all three endpoints.
func playOneDiskLost(t *testing.T) {
	f := newFleet(t, 3)
	f.create()
	f.put("a")
	ids, ms := f.ids(), f.byRole()
	stopWatching, stopWriting := f.watchVoters(ms[0]), f.keepWriting(ms...)
	f.wantKeys("a")
	f.stop(ms[1]) // Killing it would fail the writes that it is handling, as it does in etcd.
	f.wipe(ms[1])
	f.start(ms[1])
	f.wantReplaced(ids, ms[1])
	f.wantKeys("a")
	stopWriting()
	stopWatching()
}

func playTwoOfFiveDisksLost(t *testing.T) {
	f := newFleet(t, 5)
	f.create()
	f.put("a")
	ids, ms := f.ids(), f.byRole()
	stopWatching := f.watchVoters(ms[2])
	f.wipe(ms[:2]...)
	f.start(ms[:2]...)
	f.wantReplaced(ids, ms[:2]...)
	stopWatching()
	f.wantKeys("a")
}

// playDiskLostBehindPartition empties the leader's disk while its packets are dropped.
func playDiskLostBehindPartition(t *testing.T) {
	f := newSeparateFleet(t, 3)
	f.create()
	f.put("a")
	ids, ms := f.ids(), f.byRole()
	f.links.split([]int{ms[0].number}, []int{ms[1].number, ms[2].number})
	f.wipe(ms[0])
	f.flags = append(f.flags, permit)
	f.start(ms[0])
	f.wantNoCluster("does not respond. It may have the data", ms[0])
	f.put("b")
	f.must(f.checkMembers(ids, ms[1:]...))
	f.links.heal()
	f.wantReplaced(ids, ms[0])
	f.wantKeys("a", "b")
}

// playNewAddresses moves all machines at once, so that no member finds another one at its registered address.
func playNewAddresses(t *testing.T, places ...int) {
	f := newSeparateFleet(t, 3)
	f.create()
	f.put("a")
	ids := f.ids()
	f.kill(f.machines...)
	for i, m := range f.machines {
		f.move(m, places[i])
	}
	f.start(f.machines...)
	f.await("the new addresses are registered", func() error { return f.checkMembers(ids, f.machines...) })
	f.awaitHealthy()
	f.put("b")
	f.wantKeys("a", "b")
}

// give writes a file into the working directory of every machine.
func (f *fleet) give(name, content string) {
	for _, m := range f.machines {
		f.must(os.WriteFile(filepath.Join(m.home, name), []byte(content), 0o600))
	}
}

// playCertificates runs the same command on three machines, with mutual TLS and users from a file.
func playCertificates(t *testing.T) {
	f := newSeparateFleet(t, 3, "--certs-dir=certs", "--auth-file=users.yaml")
	f.mustUtl("certs", "m1="+address(0), "m2="+address(1), "m3="+address(2), "root", "guest")
	for _, m := range f.machines {
		f.must(os.CopyFS(filepath.Join(m.home, "certs"), os.DirFS(filepath.Join(f.dir, "certs", m.name))))
	}
	f.give("users.yaml", "users: {root: {roles: [root]}}\n")
	f.tls = f.certificateOf("root")
	f.guardAgainst(f.certificateOf("guest"), []string{"--certs-dir=certs/guest"}, []string{"--certs-dir=certs/root"})
}

func (f *fleet) certificateOf(user string) *tls.Config {
	dir := filepath.Join(f.dir, "certs", user)
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key"))
	f.must(err)
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	f.must(err)
	cfg := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
	cfg.RootCAs.AppendCertsFromPEM(ca)
	return cfg
}

// playPasswords has no TLS, so nothing but authentication keeps anonymous clients out.
func playPasswords(t *testing.T) {
	f := newFleet(t, 3, "--auth-file=users.yaml", "--bcrypt-cost=4")
	f.give("users.yaml", "users: {root: {password-file: password, roles: [root]}}\n")
	f.give("password", "secret\n")
	f.password = "secret"
	f.guardAgainst(nil, nil, []string{"--user=root:secret"})
}

// guardAgainst creates a cluster and replaces a disk, while a stranger tries to write to every machine. The flags are
// those with which the stranger and root run etcdctl.
func (f *fleet) guardAgainst(stranger *tls.Config, strangerFlags, rootFlags []string) {
	f.t.Helper()
	f.start(f.machines...)
	for _, m := range f.machines {
		cli := f.connect(clientv3.Config{TLS: stranger}, m)
		defer f.repeat("a stranger cannot write to "+m.name, fleetPoll/2, func(ctx context.Context) error {
			// The call waits for a connection, so it is among the first that the member gets.
			_, err := cli.Put(ctx, "data/stranger", "")
			if err == nil {
				return errors.New("the put has succeeded")
			}
			return nil
		})()
		defer cli.Close()
	}
	wantDenied := func() {
		f.t.Helper()
		f.ctlFlags = strangerFlags
		for _, command := range [][]string{{"init"}, {"recover", "--yes"}} {
			f.wantRejected("root role", slices.Concat([]string{"cluster", "--command-timeout=1m"}, command)...)
		}
		f.ctlFlags = rootFlags
	}
	f.awaitWaiting("all 3 peers are empty", f.machines...)
	wantDenied()
	f.mustCtl("cluster", "init")
	f.awaitHealthy()
	wantDenied()
	f.put("a")
	ids := f.ids()
	f.wipe(f.machines[0])
	f.start(f.machines[0])
	f.wantReplaced(ids, f.machines[0])
	f.wantKeys("a")
}

// filesWith returns the files on a machine's disk that contain a text within their first megabyte. The rest of these
// tests' files is preallocated space.
func (f *fleet) filesWith(m *machine, text string) []string {
	f.t.Helper()
	var found []string
	head := make([]byte, 1<<20)
	f.must(filepath.WalkDir(m.dataDir(), func(path string, entry fs.DirEntry, err error) error {
		var file *os.File
		if err == nil && !entry.IsDir() {
			file, err = os.Open(path)
		}
		if file != nil {
			defer file.Close()
			n, _ := file.ReadAt(head, 0) // a shorter file gives io.EOF
			if bytes.Contains(head[:n], []byte(text)) {
				found = append(found, path)
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // The member is running.
			return nil
		}
		return err
	}))
	return found
}

// playSnapshot creates a cluster from the snapshot of another one.
func playSnapshot(t *testing.T, encrypted bool) {
	source := newFleet(t, 1)
	source.create()
	source.put("a", "b")
	snapshot := filepath.Join(source.dir, "snapshot.db")
	source.mustCtl("snapshot", "save", snapshot)
	revision := source.memberStatus(source.machines[0]).Header.Revision
	source.stop(source.machines...)

	f := newFleet(t, 3)
	if encrypted {
		f.give("keys", f.mustUtl("encryption", "keygen"))
		f.flags = append(f.flags, "--encryption-key=strict,file:keys")
	}
	f.start(f.machines...)
	f.mustCtl("cluster", "init", "--from-snapshot", snapshot)
	f.awaitHealthy()
	f.wantKeys("a", "b")
	if got := f.memberStatus(f.machines[0]).Header.Revision; got <= revision {
		t.Errorf("the new cluster has the revision %d, want more than the snapshot's %d", got, revision)
	}
	f.wantRejected("has a leader", "cluster", "init", "--from-snapshot", snapshot)
	f.put("c")
	f.stop(f.machines...)
	for _, m := range f.machines {
		files := f.filesWith(m, valueOf("a"))
		if (len(files) == 0) != encrypted {
			t.Errorf("with encryption %t, %s has a value in plaintext in the files %q", encrypted, m.name, files)
		}
	}
	f.start(f.machines...)
	f.wantKeys("a", "b", "c")
}

// playEncryptedBackups restores backups that the members cannot read. It waits 75 seconds for a heartbeat.
func playEncryptedBackups(t *testing.T) {
	f := newFleet(t, 3)
	f.useBackups()
	f.mustUtl("backup", "keygen")
	f.flags = append(f.flags, "--backup-key="+filepath.Join(f.dir, "backup-member.key"))
	old := f.create()
	f.put("a")
	f.backUp()
	f.wipe(f.machines...)
	f.start(f.machines...)
	f.awaitWaiting("the backups are encrypted", f.machines...)
	f.wantRejected("encrypted", "cluster", "init", "--from-backup")
	f.mustCtl("cluster", "init", "--from-backup", "--identity=backup-restore.key")
	status := f.awaitHealthy()
	if status.Generation.Parent != old.Generation.ID {
		t.Errorf("the new generation has the parent %v, want %v", status.Generation.Parent, old.Generation.ID)
	}
	f.wantKeys("a")
	f.backUp()

	key, err := os.ReadFile(filepath.Join(f.dir, "backup-restore.key"))
	f.must(err)
	for line := range strings.Lines(string(key)) {
		secret := strings.TrimSpace(line)
		if secret == "" || strings.HasPrefix(secret, "#") {
			continue
		}
		for _, m := range f.machines {
			if len(f.filesWith(m, secret)) > 0 || strings.Contains(m.log.String(), secret) {
				t.Errorf("%s has stored or logged the restore key", m.name)
			}
		}
	}
}

// playDamagedLog changes an acknowledged entry in a follower's raft log.
func playDamagedLog(t *testing.T) {
	f := newFleet(t, 3)
	f.create()
	f.put("a", "b", "c")
	f.wantKeys("a", "b", "c")
	ids, m := f.ids(), f.byRole()[1]
	f.stop(m)
	files := f.filesWith(m, valueOf("a"))
	i := slices.IndexFunc(files, func(path string) bool { return strings.HasSuffix(path, ".wal") })
	if i < 0 {
		t.Fatalf("the value is in the files %q, want a raft log among them", files)
	}
	file, err := os.OpenFile(files[i], os.O_RDWR, 0)
	f.must(err)
	head := make([]byte, 1<<20)
	n, _ := file.ReadAt(head, 0) // a shorter file gives io.EOF
	_, err = file.WriteAt([]byte("damage"), int64(bytes.Index(head[:n], []byte(valueOf("a")))))
	f.must(errors.Join(err, file.Close()))

	f.start(m)
	f.wantReplaced(ids, m)
	f.wantKeys("a", "b", "c")
	if len(f.filesWith(m, "damage"+valueOf("a")[len("damage"):])) == 0 {
		t.Errorf("%s has not kept its damaged raft log", m.name)
	}
}

// playAddFlag moves a cluster that runs the given program to autopilot, member by member and with the leader last. A
// disk is lost on the way. At the end, the flag is taken away again.
func playAddFlag(t *testing.T, original string) {
	f := newFleet(t, 3)
	var initial, peers []string
	for _, m := range f.machines {
		initial = append(initial, m.name+"="+f.url(m.at.peerAddr))
		peers = append(peers, f.url(m.at.peerAddr))
	}
	for _, m := range f.machines {
		m.binary = original
		m.flags = []string{
			"--initial-cluster=" + strings.Join(initial, ","), "--initial-cluster-state=new",
			"--initial-advertise-peer-urls=" + f.url(m.at.peerAddr),
			"--advertise-client-urls=" + f.url(m.at.clientAddr),
		}
	}
	var keys []string
	write := func() {
		t.Helper()
		keys = append(keys, fmt.Sprint("step", len(keys)))
		f.put(keys[len(keys)-1])
		f.wantKeys(keys...)
	}
	restart := func(m *machine, flags []string) {
		t.Helper()
		f.stop(m)
		m.binary, m.flags = serverBinary, flags
		f.start(m)
		f.awaitReady(m)
	}
	withPeers := func(m *machine) []string { return append(m.flags, "--peers="+strings.Join(peers, ",")) }

	f.start(f.machines...)
	write()
	ids, last, lost := f.ids(), f.machines[0], f.machines[1]
	for _, m := range f.machines[1:] {
		f.makeLeader(last)
		restart(m, withPeers(m))
		write()
		f.wantMembers(ids)
	}

	f.makeLeader(last)
	f.wipe(lost)
	f.start(lost)
	f.await("the empty peer waits for a leader that can add it", func() error {
		if f.checkPage(lost, "/readyz", http.StatusOK, "") == nil { // On a busy machine, the leader can change.
			return nil
		}
		return f.checkWaiting("does not run Keelson with --peers", lost)
	})
	restart(last, withPeers(last))
	f.wantReplaced(ids, lost)
	write()

	ids = f.ids()
	for _, m := range f.machines {
		restart(m, m.flags[:len(m.flags)-1])
		write()
		f.wantMembers(ids)
	}
	f.wantRejected("--peers", "cluster", "recover", "--dry-run", "--command-timeout=1m")
}

func (f *fleet) makeLeader(m *machine) {
	f.t.Helper()
	id := f.memberStatus(m).Header.MemberId
	f.await(m.name+" leads", func() error {
		ctx, cancel := context.WithTimeout(f.t.Context(), oneTry)
		defer cancel()
		cli := f.client(f.byRole()[0])
		defer cli.Close()
		_, err := cli.MoveLeader(ctx, id)
		return err
	})
}
