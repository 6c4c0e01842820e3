package auth

import (
	"io"
	"strconv"
	"strings"
	"time"
)

// simple implements Tokens with etcd's simple tokens, which are random strings. Each member stores a
// token when it applies the login, and expires it independently. Tokens are lost when the process exits.
//
//	KjqLbPzWkWxYcTdn.1042     the word, and the index of the entry before the login
type simple struct {
	secret  io.Reader
	ttl     time.Duration
	tickets tickets
}

// maxSimple limits the stored tokens to about 30 MB. A login takes tens of milliseconds, so there are
// usually far fewer.
const maxSimple = 1 << 17

const (
	wordLength = 16
	letters    = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
)

// Word returns uniformly distributed random letters. It discards the bytes that would bias the result
// toward the first letters.
func (s *simple) Word() (string, error) {
	word, b := make([]byte, 0, wordLength), make([]byte, 1)
	for len(word) < wordLength {
		if _, err := io.ReadFull(s.secret, b); err != nil {
			return "", err
		}
		if int(b[0]) < 256/len(letters)*len(letters) {
			word = append(word, letters[int(b[0])%len(letters)])
		}
	}
	return string(word), nil
}

func (s *simple) Note(l Login) {
	token, _ := s.Token(l)
	s.tickets.add(ticket{token: token, who: Identity{Name: l.User}, until: s.tickets.now().Add(s.ttl)})
}

func (s *simple) Token(l Login) (string, error) {
	return l.Word + "." + strconv.FormatUint(l.Index, 10), nil
}

// Identify reports the store's current revision, because a simple token stays valid when permissions
// change.
func (s *simple) Identify(token string, revision uint64) (*Identity, bool) {
	who, ok := s.tickets.find(token, s.ttl)
	if !ok {
		return nil, false
	}
	who.Revision = revision
	return &who, true
}

func (s *simple) Forget(user string) { s.tickets.forget(func(u string) bool { return u == user }) }
func (s *simple) ForgetAll()         { s.tickets.forget(func(string) bool { return true }) }

func (s *simple) MemoryBytes() int64 { return s.tickets.memoryBytes() }

// KnownFrom returns the log index of the login, which is derived from the token's suffix.
func (s *simple) KnownFrom(token string) uint64 {
	_, text, _ := strings.Cut(token, ".")
	before, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0
	}
	return before + 1
}
