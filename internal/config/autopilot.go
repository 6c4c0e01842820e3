package config

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"go.uber.org/zap"
)

// Autopilot holds the settings with which the members create their cluster, join it and recover it by themselves.
type Autopilot struct {
	// Peers is the value of --peers as given: a list for ParsePeers, or file:PATH. "" turns autopilot off.
	Peers string
	// BootstrapUntil is the time until which an empty cluster may be created. The zero time means never. Parse
	// does not compare it with the clock.
	BootstrapUntil time.Time
	// BootstrapAlways permits creating an empty cluster at any time.
	BootstrapAlways bool
	// RecoverAfter is how long most disks must be empty before an automatic recovery. 0 disables recovery.
	RecoverAfter time.Duration
	// RecoverMaxAge prevents an automatic recovery if the backups stopped longer ago than this.
	RecoverMaxAge time.Duration
	// DerivePeerURL and DeriveClientURLs are set if the operator gave no --initial-advertise-peer-urls or no
	// --advertise-client-urls, respectively. Those URLs are then only placeholders until Config.At replaces them.
	DerivePeerURL, DeriveClientURLs bool
}

const (
	minRecoverAfter      = 3 * time.Minute
	defaultRecoverMaxAge = 24 * time.Hour
	defaultPeerPort      = "2380"
	defaultClientPort    = "2379"
	allAddresses         = "0.0.0.0"
)

// Enabled reports whether autopilot is on.
func (a Autopilot) Enabled() bool { return a.Peers != "" }

// File returns the path of the file that lists the peers, if --peers has the form file:PATH.
func (a Autopilot) File() (path string, ok bool) {
	path, ok = strings.CutPrefix(a.Peers, "file:")
	if !ok {
		return "", false
	}
	return path, true
}

// ParsePeers parses a list of 1, 3, 5 or 7 peer URLs that are separated by commas or white space. The result is
// normalized and sorted, so that members can compare their lists however each one was written.
func ParsePeers(text string) ([]string, error) {
	var peers []string
	for _, entry := range strings.FieldsFunc(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		u, err := parsePeer(entry)
		if err != nil {
			return nil, err
		}
		// One address cannot be two members, even if the schemes differ.
		if slices.ContainsFunc(peers, func(peer string) bool { return strings.HasSuffix(peer, "//"+u.Host) }) {
			return nil, fmt.Errorf("%s is listed twice; list each member once", u.Host)
		}
		peers = append(peers, u.String())
	}
	switch n := len(peers); {
	case n == 0:
		return nil, errors.New("no peers are listed; list the peer URL of every member, including this one")
	case n%2 == 0 || n > 7:
		return nil, fmt.Errorf("%d peers are listed, but a cluster must have 1, 3, 5 or 7 members; "+
			"list the peer URL of every member, including this one", n)
	}
	slices.Sort(peers)
	return peers, nil
}

// ParsePeers is like the function of that name, but also rejects a list that would leave the peer port without the
// protection that --certs-dir promises.
func (c *Config) ParsePeers(text string) ([]string, error) {
	peers, err := ParsePeers(text)
	isPlain := func(peer string) bool { return strings.HasPrefix(peer, "http://") }
	if i := slices.IndexFunc(peers, isPlain); i >= 0 && c.TLS.CertsDir != "" {
		return nil, fmt.Errorf("%s would not use the certificates of --certs-dir, so anyone could join as that peer; "+
			"write the URLs with https://", peers[i])
	}
	return peers, err
}

// parsePeer parses and normalizes one entry of the peer list.
func parsePeer(entry string) (url.URL, error) {
	if strings.Contains(entry, "@") { // the entry is not repeated, because it may contain a password
		return url.URL{}, errors.New("a peer URL contains a user name; write it as https://HOST:PORT")
	}
	if name, rest, ok := strings.Cut(entry, "="); ok && !strings.Contains(name, "/") {
		return url.URL{}, fmt.Errorf("%q includes a member name; list only the URL, %s", entry, rest)
	}
	u, err := url.Parse(entry)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return url.URL{}, fmt.Errorf("%q is not a peer URL; write it as https://HOST:PORT or http://HOST:PORT", entry)
	}
	if u.Path != "" && u.Path != "/" || u.RawQuery != "" || u.Fragment != "" {
		return url.URL{}, fmt.Errorf("%q has a path or a query; remove everything after the port", entry)
	}
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	if err != nil || port == 0 {
		return url.URL{}, fmt.Errorf("%q has no valid port; add the member's peer port, which is usually 2380", entry)
	}
	if isUnspecified(*u) {
		return url.URL{}, fmt.Errorf("%q does not identify a machine; use the address at which the other members "+
			"reach it", entry)
	}
	host := strings.ToLower(u.Hostname())
	if ip, err := netip.ParseAddr(u.Hostname()); err == nil {
		host = ip.String()
	}
	return url.URL{Scheme: u.Scheme, Host: net.JoinHostPort(host, strconv.FormatUint(port, 10))}, nil
}

// isUnspecified reports whether the host of u stands for all of a machine's addresses.
func isUnspecified(u url.URL) bool {
	ip, err := netip.ParseAddr(u.Hostname())
	return err == nil && ip.IsUnspecified()
}

// At returns a copy of c for a member that has found itself at peerURL, which must be a result of ParsePeers. Only
// the advertised URLs that the operator did not set are changed.
func (c Config) At(peerURL string) Config {
	peer, err := url.Parse(peerURL)
	if err != nil {
		return c
	}
	if c.Autopilot.DerivePeerURL {
		c.Advertise.Peer = URLs{*peer}
	}
	if c.Autopilot.DeriveClientURLs {
		c.Advertise.Client = reachableAt(c.Listen.Client, peer.Hostname())
	}
	if c.derivedInitial {
		c.Cluster.Initial = c.initialFromName()
	}
	return c
}

// reachableAt returns the URLs at which clients reach the given listeners on host. URLs that work only on the
// member's own machine are left out, unless there are no others.
func reachableAt(listen URLs, host string) URLs {
	var remote, local URLs
	for _, u := range listen {
		if isUnspecified(u) {
			u.Host = net.JoinHostPort(host, u.Port())
		}
		if IsUnix(u) || IsLoopback(u) {
			local = append(local, u)
		} else {
			remote = append(remote, u)
		}
	}
	if len(remote) == 0 {
		return local.sorted()
	}
	return remote.sorted()
}

// bootstrapPermit returns the option for --bootstrap-until.
func bootstrapPermit(a *Autopilot) option {
	set := func(s string) error {
		a.BootstrapUntil, a.BootstrapAlways = time.Time{}, s == "always"
		if s == "" || s == "never" || s == "always" {
			return nil
		}
		until, err := time.Parse(time.RFC3339, s)
		if err != nil {
			return errors.New(`--bootstrap-until must be "never", "always", or a time such as 2030-01-02T15:04:05Z`)
		}
		a.BootstrapUntil = until
		return nil
	}
	text := func() string {
		switch {
		case a.BootstrapAlways:
			return "always"
		case a.BootstrapUntil.IsZero():
			return "never"
		}
		return a.BootstrapUntil.Format(time.RFC3339)
	}
	return option{set: set, text: text, file: fromText(set)}
}

// checkAutopilot rejects settings that need --peers without it, and settings that conflict with it.
func (c *Config) checkAutopilot() error {
	a := c.Autopilot
	if !a.Enabled() {
		return c.checkWithoutAutopilot()
	}
	path, fromFile := a.File()
	switch {
	case fromFile && path == "":
		return errors.New("--peers=file: has no path; write it as file:PATH")
	case c.Discovery.set() || c.Discovery.Token != "":
		return errors.New("--peers already lists the members; remove the --discovery flags")
	case c.ForceNewCluster:
		return errors.New("--force-new-cluster cannot be used with --peers, because it could create a second " +
			"cluster; remove it, and run 'etcdctl cluster recover' instead")
	case c.Cluster.MaxLearners < 1:
		return errors.New("--max-learners must be at least 1 with --peers, because members join as learners")
	case a.RecoverAfter != 0 && a.RecoverAfter < minRecoverAfter:
		return fmt.Errorf("--recover-after must be 0 or at least 3m (got %v)", a.RecoverAfter)
	case a.RecoverMaxAge <= 0:
		return fmt.Errorf("--recover-max-age must be positive (got %v)", a.RecoverMaxAge)
	case c.Backup.Identity != "" && (c.Backup.URL == "" || c.Backup.Key == ""):
		return errors.New("--backup-identity decrypts automatic backups, so it needs --backup-url and --backup-key")
	case fromFile:
		return nil // the file may change at any time, so autopilot reports its problems
	}
	if _, err := c.ParsePeers(a.Peers); err != nil {
		return fmt.Errorf("--peers: %w", err)
	}
	return nil
}

// checkRaftLogInside rejects a separate raft log under --peers. The data directory must have its final value.
func (c *Config) checkRaftLogInside() error {
	inside := path.Join(c.DataDir, "member", "wal")
	if c.WALDir == "" || path.Clean(c.WALDir) == inside {
		return nil
	}
	return fmt.Errorf("--wal-dir cannot be used with --peers, because autopilot treats a member's disk as either "+
		"present or lost, and two volumes can be lost separately; stop the member, move any *.wal files from %s "+
		"to %s and remove --wal-dir, or keep it, remove --peers and manage the members by hand", c.WALDir, inside)
}

func (c *Config) checkWithoutAutopilot() error {
	var name string
	switch a := c.Autopilot; {
	case a.BootstrapAlways || !a.BootstrapUntil.IsZero():
		name = "bootstrap-until"
	case a.RecoverAfter != 0:
		name = "recover-after"
	case a.RecoverMaxAge != defaultRecoverMaxAge:
		name = "recover-max-age"
	case c.Backup.Identity != "":
		name = "backup-identity"
	default:
		return nil
	}
	return fmt.Errorf("--%s has no effect without --peers; add --peers, or remove --%[1]s", name)
}

// deriveForAutopilot checks autopilot's settings, and replaces the defaults that differ under --peers. The new
// defaults let every machine run the same command.
func (p *parser) deriveForAutopilot() error {
	c := &p.c
	err := c.NameVariables(c.checkAutopilot(),
		"peers", "bootstrap-until", "recover-after", "recover-max-age", "backup-identity")
	if err != nil || !c.Autopilot.Enabled() {
		return err
	}
	if err := p.nameAfterHost(); err != nil {
		return err
	}
	if err := c.NameVariables(c.checkRaftLogInside(), "peers", "wal-dir"); err != nil {
		return err
	}
	for _, name := range []string{"initial-cluster", "initial-cluster-state"} {
		if p.given[name] {
			p.note(zap.WarnLevel, "--"+name+" is ignored, because --peers is set")
		}
	}
	c.Autopilot.DerivePeerURL = !p.given["initial-advertise-peer-urls"]
	c.Autopilot.DeriveClientURLs = !p.given["advertise-client-urls"]
	c.Cluster.State, c.Cluster.Initial, c.derivedInitial = StateNew, c.initialFromName(), true

	peers, listErr := p.listedPeers()
	if !p.given["listen-client-urls"] {
		p.listenForClients(peers)
	}
	if p.given["listen-peer-urls"] {
		return nil
	}
	return p.listenForPeers(peers, listErr)
}

// nameAfterHost uses the host name if the operator gave no name. The data directory keeps its usual default, so that
// an existing member still finds its data when --peers is added, or when the host is renamed.
func (p *parser) nameAfterHost() error {
	c := &p.c
	if p.given["name"] && c.Name != "" || p.in.Hostname == nil {
		return nil
	}
	host, err := p.in.Hostname()
	if err != nil {
		return fmt.Errorf("cannot use the host name as the member's name (%w); set --name", err)
	}
	c.Name = DefaultName
	p.defaultDataDir()
	if host != "" {
		c.Name = host
	}
	return nil
}

// listedPeers returns the peers that are listed at this moment.
func (p *parser) listedPeers() (URLs, error) {
	text := p.c.Autopilot.Peers
	if path, ok := p.c.Autopilot.File(); ok {
		content, err := p.in.ReadFile(path)
		if err != nil {
			return nil, err
		}
		text = string(content)
	}
	peers, err := p.c.ParsePeers(text)
	if err != nil {
		return nil, err
	}
	return ParseURLs(peers)
}

// listenForClients sets the default client listener. It is open to the network unless the whole cluster is on
// this machine.
func (p *parser) listenForClients(peers URLs) {
	c := &p.c
	if len(peers) > 0 && countLoopback(peers) == len(peers) {
		c.Listen.Client = c.ClientTLS.urlAt("localhost", defaultClientPort)
		return
	}
	c.Listen.Client = c.ClientTLS.urlAt(allAddresses, defaultClientPort)
	if !AnySecure(c.Listen.Client) && c.Auth.File == "" {
		p.note(zap.WarnLevel, "the client port is open to the network without TLS, so anyone who can reach it can "+
			"read and change all data unless authentication is enabled; set --certs-dir, --auth-file or "+
			"--listen-client-urls", zap.Strings("listen-client-urls", c.Listen.Client.Strings()))
	}
}

// listenForPeers sets the default peer listener. The listErr argument says why the peers are not known.
func (p *parser) listenForPeers(peers URLs, listErr error) error {
	c := &p.c
	err := listErr
	if err == nil {
		c.Listen.Peer, err = sharedListener(peers)
	}
	if _, fromFile := c.Autopilot.File(); err == nil || !fromFile {
		return err
	}
	// A bad file must not keep a member that has data from starting.
	c.Listen.Peer = c.PeerTLS.urlAt(allAddresses, defaultPeerPort)
	p.note(zap.WarnLevel, "cannot determine the peer port from the --peers file; using the default",
		zap.Strings("listen-peer-urls", c.Listen.Peer.Strings()), zap.Error(err))
	return nil
}

// sharedListener returns the URL to listen on that is right for every one of the peers.
func sharedListener(peers URLs) (URLs, error) {
	first := peers[0]
	differs := func(u url.URL) bool { return u.Scheme != first.Scheme || u.Port() != first.Port() }
	switch {
	case countLoopback(peers) > 1:
		return nil, errors.New("--peers lists several members on this machine; " +
			"set --listen-peer-urls to this member's URL, and give each member its own --listen-client-urls and --name")
	case slices.ContainsFunc(peers, differs):
		return nil, errors.New("the URLs in --peers differ in scheme or port; " +
			"set --listen-peer-urls to the one that this member uses")
	case len(peers) == 1 && IsLoopback(first):
		return peers, nil
	}
	return withHost(first, allAddresses, first.Port()), nil
}

func countLoopback(us URLs) int {
	n := 0
	for _, u := range us {
		if IsLoopback(u) {
			n++
		}
	}
	return n
}

// urlAt returns the URL for host and port, which uses TLS if there is a certificate.
func (t TLSFiles) urlAt(host, port string) URLs {
	if t.Given() || t.Auto {
		return withHost(url.URL{Scheme: "https"}, host, port)
	}
	return withHost(url.URL{Scheme: "http"}, host, port)
}
