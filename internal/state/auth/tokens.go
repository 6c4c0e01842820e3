package auth

import (
	"cmp"
	"errors"
	"io"
	"strings"
	"time"

	"keelson/internal/base/errs"
)

// Tokens issues and checks tokens. Methods may be called from any goroutine and never block.
type Tokens interface {
	// Word returns the random part of a simple token, which is in the log entry of the login. It is
	// empty for other kinds.
	Word() (string, error)
	// Note stores the token of a login. It is called on each member when the login is applied.
	Note(Login)
	// Token returns the token for the client.
	Token(Login) (string, error)
	// Identify returns the user that a token belongs to. The revision argument is the store's current
	// revision, which is used for tokens that do not carry a revision of their own.
	Identify(token string, revision uint64) (*Identity, bool)
	// KnownFrom returns the log index that must be applied before an unknown token can be considered
	// invalid, or 0 if there is no such index. This matters because the client may have logged in through a
	// member that is further ahead in the log.
	KnownFrom(token string) uint64
	// Forget invalidates one user's stored tokens, and ForgetAll invalidates all stored tokens.
	Forget(user string)
	ForgetAll()
	// MemoryBytes returns approximately how much memory the stored tokens use.
	MemoryBytes() int64
}

// Login describes a login that has been applied.
type Login struct {
	User     string
	Word     string // see Tokens.Word
	Index    uint64 // index of the entry before the login, as in etcd
	Revision uint64 // revision of the auth store
}

// TokenConfig is the configuration for NewTokens.
type TokenConfig struct {
	Kind   string                            // value of the --auth-token flag
	TTL    time.Duration                     // lifetime of simple tokens, or 0 for the default
	Read   func(name string) ([]byte, error) // reads a key file
	Now    func() time.Time
	Secret io.Reader // secure random bytes
}

// These errors report an invalid --auth-token. The messages match etcd's.
var (
	errOptions     = errors.New("auth: invalid auth options")
	errNoKey       = errors.New("auth: missing key data")
	errKeyMismatch = errors.New("auth: public and private keys don't match")
)

// NewTokens returns the Tokens for the value of --auth-token.
func NewTokens(c TokenConfig) (Tokens, error) {
	words := strings.Split(c.Kind, ",")
	options := map[string]string{}
	for _, o := range words[1:] {
		key, value, ok := strings.Cut(o, "=")
		if _, twice := options[key]; !ok || twice || strings.Contains(value, "=") {
			return nil, errOptions
		}
		options[key] = value
	}
	switch words[0] {
	case "simple":
		return &simple{secret: c.Secret, ttl: cmp.Or(c.TTL, defaultTTL), tickets: newTickets(c.Now, maxSimple)}, nil
	case "jwt":
		return newSigned(c, options)
	case "":
		return Nobody{}, nil
	}
	return nil, errOptions
}

// defaultTTL applies to both simple tokens and JWTs.
const defaultTTL = 5 * time.Minute

// Nobody implements Tokens for an empty --auth-token: there are no tokens, and every login fails.
type Nobody struct{}

func (Nobody) Word() (string, error)                     { return "", nil }
func (Nobody) Note(Login)                                {}
func (Nobody) Token(Login) (string, error)               { return "", errs.ErrAuthFailed }
func (Nobody) Identify(string, uint64) (*Identity, bool) { return nil, false }
func (Nobody) KnownFrom(string) uint64                   { return 0 }
func (Nobody) Forget(string)                             {}
func (Nobody) MemoryBytes() int64                        { return 0 }
func (Nobody) ForgetAll()                                {}

// ErrAhead means that a token may belong to a login that this member has not applied yet; see
// Tokens.KnownFrom. It is never returned to clients.
var ErrAhead = errors.New("the token belongs to a login that this member has not applied yet")
