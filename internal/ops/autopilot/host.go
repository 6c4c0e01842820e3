package autopilot

import (
	"context"
	"net/http"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/consensus/replica"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/backup"
	"keelson/internal/state/membership"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
)

// Config configures a Pilot.
type Config struct {
	Name  string
	Token string // --initial-cluster-token
	// List returns the normalized and sorted URLs of the peers. It is called in every round.
	List func() ([]string, error)
	// PeerURLs are the advertised peer URLs. If there are none, the listed URL at which the peer finds itself is used.
	PeerURLs []string
	// Listening is the value of --listen-peer-urls, for messages.
	Listening string
	// RestartOnMove is set if the member's client URLs depend on Start.Address.
	RestartOnMove bool
	MaxLearners   int
	Policy        Policy

	Host Host
	FS   vfs.FS
	Dirs datadir.Dirs
	// Unlock returns the data keys of the member in a directory, and NewKeys creates them for a new member. Both return
	// nil keys if files are not encrypted.
	Unlock, NewKeys func(context.Context, datadir.Dirs) (*encryption.Keys, error)

	// Store is the backup repository, or nil if there is none. BackupKey is nil if the backups are in plaintext. It is
	// the restore key if CanDecrypt is set, and the member key otherwise.
	Store      backup.Store
	BackupKey  *backup.Key
	CanDecrypt bool
	// IsRoot checks credentials against --auth-file, and CheckUsers returns what is wrong with that file. Both are nil
	// without that flag.
	IsRoot     func(control.Credentials) bool
	CheckUsers func() error

	// HTTP sends requests to peers, each of which may take up to Timeout.
	HTTP    http.RoundTripper
	Timeout time.Duration
	// CloseIdle closes the idle connections of HTTP. It may be nil.
	CloseIdle func()
	// NewID returns a random number other than 0. It is called from many goroutines.
	NewID  func() uint64
	Clock  clock.Clock
	Logger *zap.Logger
	Guard  *lifecycle.Guard // may be nil
}

// Host runs the member and owns the listeners. The Pilot calls one method at a time, and stops what that method has
// started before it calls the next.
type Host interface {
	// Start starts the member. It returns a *Halt if the files cannot be used.
	Start(context.Context, Start) (Member, error)
	// Idle serves the Pilot's handlers while there is no member.
	Idle(context.Context) (stop func(), err error)
}

// Start holds the parameters of Host.Start.
type Start struct {
	// Address is the listed URL of this machine, or "" if it is not known yet.
	Address string
	// Plan is the identity of a member that has no raft log yet. It is nil for a member with data.
	Plan *bootstrap.Plan
}

// Member is a running member. Info, IsRemoved and IsRoot are called from any goroutine, also after Stop.
type Member interface {
	Info() Info
	IsRemoved(base.MemberID) bool
	// IsRoot reports whether the credentials belong to a stored user with the root role.
	IsRoot(control.Credentials) bool
	// Dial makes raft connect to another member at the given URLs, whatever the membership says.
	Dial(id base.MemberID, urls []string)
	// Progress returns the state of replication, or false if this member is not the leader. RecentActive is set only
	// for members that are also connected.
	Progress(context.Context) (replica.Progress, bool)
	// Apply makes a change, provided that this member leads in the given term and the membership is still the given
	// one. It returns when the change is applied or the term is over.
	Apply(ctx context.Context, term base.Term, members []membership.Member, c Change) error
	// Reclaim publishes the member's name and client URLs again if the membership has others under its ID.
	Reclaim(context.Context) error
	// Ended delivers the reason why the member must be stopped: a *Halt, repair.ErrRestart or a fatal error.
	Ended() <-chan error
	Stop()
}

// Halt is the error of a member that cannot run with its files. The process goes on without it.
type Halt struct {
	Kind HaltKind
	Err  error

	witness     string // the URL of the peer that a member is yielding to
	outnumbered bool   // it yields because of the listed majority, not because of a copy
}

func (h *Halt) Error() string { return h.Err.Error() }
func (h *Halt) Unwrap() error { return h.Err }

func (h *Halt) is(kind HaltKind) bool { return h != nil && h.Kind == kind }

// HaltKind says what can be done about a Halt.
type HaltKind int

// The kinds of halts.
const (
	// Unusable means that the files stay until a peer shows that they are obsolete, or a person moves them.
	Unusable HaltKind = iota
	// Removed means that the member was removed from its cluster.
	Removed
	// LostLog means that the disk was rolled back, so the member must not use its ID again.
	LostLog
	// Damaged means that the files are damaged. The next startup will ask the leader for a repair.
	Damaged
	// DamagedLog means that the raft log is damaged, and that the leader has agreed to replace the member.
	DamagedLog
	// replaced means that another cluster has taken over from the member's.
	replaced
	// yielding means that the member could run, but must not while another peer does.
	yielding
)
