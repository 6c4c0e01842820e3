package app

import (
	crand "crypto/rand"
	"strings"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/state/auth"
)

// newTokens returns the token provider that --auth-token selects.
func newTokens(cfg *config.Config, out Outside) (auth.Tokens, error) {
	c, lg, secret := cfg.Auth, out.Logger, out.Secret
	if secret == nil {
		secret = crand.Reader
	}
	tokens, err := auth.NewTokens(auth.TokenConfig{
		Kind: c.Token, TTL: time.Duration(c.TokenTTLSecs) * time.Second,
		Read: func(name string) ([]byte, error) { return vfs.ReadFile(out.FS, name, maxKeyBytes) },
		Now:  out.Clock.Now, Secret: secret,
	})
	switch {
	case err != nil:
		lg.Warn("failed to create token provider", zap.Error(err))
	case strings.HasPrefix(c.Token, "simple") && !cfg.Log.Welcome:
		lg.Warn("simple token is not cryptographically signed")
	}
	return tokens, err
}

// maxKeyBytes limits the size of a key file.
const maxKeyBytes = 1 << 20

// bcryptCost returns the cost of hashing a password.
func (m *Member) bcryptCost() int {
	requested := m.cfg.Auth.BcryptCost
	cost, ok := auth.Cost(requested)
	if !ok {
		m.out.Logger.Warn(
			"use default bcrypt cost instead of the invalid given cost",
			zap.Int("default-cost", cost),
			zap.Uint("given-cost", requested),
		)
	}
	return cost
}

// logged returns the last index of the raft log at startup.
func (r *recovered) logged() base.Index {
	if n := len(r.replay.Entries); n > 0 {
		return base.Index(r.replay.Entries[n-1].GetIndex())
	}
	return r.applied
}

// loggedTerm returns the term of the last entry in the raft log, or 0 if there are no entries to replay.
func (r *recovered) loggedTerm() base.Term {
	if n := len(r.replay.Entries); n > 0 {
		return base.Term(r.replay.Entries[n-1].GetTerm())
	}
	return 0
}
