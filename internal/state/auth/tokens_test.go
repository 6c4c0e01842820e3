package auth

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"keelson/internal/base/errs"
	"keelson/internal/testing/fakeclock"
)

// files maps the names of key files to their contents.
type files map[string][]byte

func (f files) read(name string) ([]byte, error) {
	b, ok := f[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return b, nil
}

// keys creates a private and a public key file of each kind.
func keys(t *testing.T) files {
	t.Helper()
	f := files{"secret": []byte("hush"), "junk": []byte("junk")}
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	ecKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	_, edKey, err := ed25519.GenerateKey(rand.Reader)
	must(t, err)
	for name, key := range map[string]crypto.Signer{"rsa": rsaKey, "ec": ecKey, "ed": edKey} {
		private, err := x509.MarshalPKCS8PrivateKey(key)
		must(t, err)
		public, err := x509.MarshalPKIXPublicKey(key.Public())
		must(t, err)
		f[name] = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})
		f[name+".pub"] = pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public})
	}
	return f
}

func TestTokenOptions(t *testing.T) {
	f := keys(t)
	for _, row := range []struct {
		kind string
		want error // nil if no error is expected
	}{
		{"simple", nil}, {"", nil}, {"simple,a=b", nil},
		{"simple,", errOptions}, {"simple,a", errOptions}, {"simple,a=b=c", errOptions}, {"simple,a=b,a=c", errOptions},
		{"odd", errOptions}, {"jwt", errOptions}, {"jwt,sign-method=none,priv-key=rsa", errors.New("unsupported")},
		{"jwt,sign-method=RS256", errNoKey}, {"jwt,sign-method=HS256", errNoKey},
		{"jwt,sign-method=HS256,pub-key=secret", errNoKey},
		{"jwt,sign-method=RS256,priv-key=none", errOptions}, {"jwt,sign-method=RS256,priv-key=rsa,ttl=x", errOptions},
		{"jwt,sign-method=RS256,priv-key=junk", errors.New("not a key")},
		{"jwt,sign-method=ES256,pub-key=rsa.pub", errors.New("another key")},
		{"jwt,sign-method=RS256,priv-key=rsa,pub-key=rsa.pub,ttl=1m,unknown=1", nil},
	} {
		_, err := NewTokens(TokenConfig{Kind: row.kind, Read: f.read, Now: time.Now})
		if (err == nil) != (row.want == nil) || errors.Is(row.want, errOptions) && !errors.Is(err, errOptions) ||
			errors.Is(row.want, errNoKey) && !errors.Is(err, errNoKey) {
			t.Errorf("NewTokens(%q) error = %v, want %v", row.kind, err, row.want)
		}
	}
	other := keys(t)
	f["rsa.pub"], f["ec.pub"], f["ed.pub"] = other["rsa.pub"], other["ec.pub"], other["ed.pub"]
	for _, kind := range []string{
		"RS256,priv-key=rsa,pub-key=rsa.pub", "ES256,priv-key=ec,pub-key=ec.pub", "EdDSA,priv-key=ed,pub-key=ed.pub",
	} {
		if _, err := NewTokens(
			TokenConfig{Kind: "jwt,sign-method=" + kind, Read: f.read, Now: time.Now},
		); !errors.Is(
			err,
			errKeyMismatch,
		) {
			t.Errorf("%s keys from different pairs: error = %v, want errKeyMismatch", kind, err)
		}
	}
}

func TestSignedTokens(t *testing.T) {
	f, c := keys(t), fakeclock.New(time.Unix(1_700_000_000, 0))
	tokens := func(kind string) Tokens {
		tk, err := NewTokens(TokenConfig{Kind: "jwt,ttl=10m,sign-method=" + kind, Read: f.read, Now: c.Now})
		must(t, err)
		return tk
	}
	for _, row := range []struct{ signs, checks string }{
		{"RS256,priv-key=rsa", "RS256,pub-key=rsa.pub"}, {"PS512,priv-key=rsa", "PS512,pub-key=rsa.pub"},
		{"ES256,priv-key=ec,pub-key=ec.pub", "ES256,pub-key=ec.pub"}, {"EdDSA,priv-key=ed", "EdDSA,pub-key=ed.pub"},
		{"HS384,priv-key=secret", "HS384,priv-key=secret"},
	} {
		token, err := tokens(row.signs).Token(Login{User: "eve", Revision: 12})
		must(t, err)
		checks := tokens(row.checks)
		for range 2 { // the second check uses the stored result
			if who, ok := checks.Identify(token, 99); !ok || *who != (Identity{"eve", 12}) {
				t.Errorf("%s: Identify = %v, %v; want eve at revision 12", row.checks, who, ok)
			}
		}
		if _, ok := checks.Identify(token[:len(token)-4]+"AAAA", 99); ok {
			t.Errorf("%s: Identify accepted a token with a modified signature", row.checks)
		}
		if strings.Contains(row.checks, "pub-key") {
			if _, err := checks.Token(Login{User: "eve"}); !errors.Is(err, errs.ErrVerifyOnlyKey) {
				t.Errorf("%s: Token error = %v, want ErrVerifyOnlyKey", row.checks, err)
			}
		}
		c.Advance(10*time.Minute + time.Second)
		if _, ok := checks.Identify(token, 99); ok {
			t.Errorf("%s: a token that was used never expires", row.checks)
		}
		if _, ok := tokens(row.checks).Identify(token, 99); ok {
			t.Errorf("%s: Identify accepted an expired token", row.checks)
		}
	}
	token, err := tokens("RS256,priv-key=rsa").Token(Login{User: "eve"})
	must(t, err)
	if _, ok := tokens("RS512,pub-key=rsa.pub").Identify(token, 1); ok {
		t.Error("Identify accepted a token signed with another method")
	}
}

func TestSimpleTokens(t *testing.T) {
	c := fakeclock.New(time.Unix(1_700_000_000, 0))
	tk, err := NewTokens(TokenConfig{Kind: "simple", TTL: time.Minute, Now: c.Now, Secret: rand.Reader})
	must(t, err)
	login := func(user string, index uint64) string {
		t.Helper()
		word, err := tk.Word()
		must(t, err)
		if len(word) != 16 || strings.Trim(word, letters) != "" {
			t.Fatalf("Word() = %q, want 16 letters", word)
		}
		l := Login{User: user, Word: word, Index: index}
		tk.Note(l)
		token, err := tk.Token(l)
		must(t, err)
		if want := fmt.Sprintf("%s.%d", word, index); token != want {
			t.Fatalf("token %s, want %s", token, want)
		}
		return token
	}
	knows := func(token string) string {
		if who, ok := tk.Identify(token, 5); ok {
			return fmt.Sprintf("%s@%d", who.Name, who.Revision)
		}
		return "nobody"
	}
	want := func(token, who string) {
		t.Helper()
		if got := knows(token); got != who {
			t.Errorf("it is %s's, want %s's", got, who)
		}
	}
	a, b, b2 := login("a", 1), login("b", 2), login("b", 3)
	c.Advance(50 * time.Second)
	want(a, "a@5") // and is extended
	c.Advance(50 * time.Second)
	want(a, "a@5")
	want(b, "nobody")
	login("d", 4) // removes expired tokens
	if n := tk.(*simple).tickets.used.Len(); n != 2 {
		t.Errorf("%d tokens are kept, want 2", n)
	}
	want(b2, "nobody")
	b = login("b", 5)
	tk.Forget("b")
	want(b, "nobody")
	want(a, "a@5")
	tk.ForgetAll()
	want(a, "nobody")
	for token, from := range map[string]uint64{"abc.41": 42, "abc": 0, "abc.x": 0, "": 0, "a.b.7": 0} {
		if got := tk.KnownFrom(token); got != from {
			t.Errorf("%q is known from %d, want %d", token, got, from)
		}
	}
}

// TestTicketsAreBounded checks that the least recently used token is evicted at the limit.
func TestTicketsAreBounded(t *testing.T) {
	k := newTickets(func() time.Time { return time.Unix(1, 0) }, 3)
	for _, token := range []string{"a", "b", "c", "d"} {
		k.add(ticket{token: token})
		if _, ok := k.find("a", 0); !ok {
			t.Errorf("token a is missing after adding %s", token)
		}
	}
	if _, ok := k.find("b", 0); ok || len(k.byToken) != 3 {
		t.Errorf("the cache holds %d tokens, want 3, without b", len(k.byToken))
	}
}
