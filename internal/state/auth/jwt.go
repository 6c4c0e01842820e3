package auth

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"keelson/internal/base/errs"
)

// signed implements Tokens with JWTs. The public key verifies tokens and the private key issues them,
// possibly in another program. A token records the store's revision at the time it was issued, so it
// no longer grants access to keys once the store changes.
type signed struct {
	method  jwt.SigningMethod
	private any // nil if this member only verifies tokens
	public  any
	ttl     time.Duration
	// checked caches tokens with a valid signature, because verifying one takes as long as the rest of
	// a request.
	checked tickets
}

// maxChecked limits the size of signed.checked.
const maxChecked = 1 << 12

// newSigned parses the options of --auth-token=jwt.
func newSigned(c TokenConfig, options map[string]string) (*signed, error) {
	s := &signed{
		method:  jwt.GetSigningMethod(options["sign-method"]),
		ttl:     defaultTTL,
		checked: newTickets(c.Now, maxChecked),
	}
	if s.method == nil {
		return nil, errOptions
	}
	var err error
	if ttl := options["ttl"]; ttl != "" {
		if s.ttl, err = time.ParseDuration(ttl); err != nil {
			return nil, errOptions
		}
	}
	var pem [2][]byte
	for i, option := range [...]string{"pub-key", "priv-key"} {
		if name := options[option]; name != "" {
			if pem[i], err = c.Read(name); err != nil {
				var pathErr *fs.PathError
				if option == "priv-key" && errors.As(err, &pathErr) {
					err = pathErr.Err // the name may be the key itself, given by mistake
				}
				return nil, fmt.Errorf("%w: %s: %w", errOptions, option, err)
			}
		}
	}
	return s, s.setKeys(pem[0], pem[1])
}

// setKeys parses PEM-encoded keys. For HMAC, the private argument is the secret itself.
func (s *signed) setKeys(public, private []byte) error {
	var parsePublic, parsePrivate func([]byte) (any, error)
	switch s.method.(type) {
	case *jwt.SigningMethodHMAC:
		if len(private) == 0 {
			return errNoKey
		}
		s.private, s.public = private, private
		return nil
	case *jwt.SigningMethodRSA, *jwt.SigningMethodRSAPSS:
		parsePublic, parsePrivate = asAny(jwt.ParseRSAPublicKeyFromPEM), asAny(jwt.ParseRSAPrivateKeyFromPEM)
	case *jwt.SigningMethodECDSA:
		parsePublic, parsePrivate = asAny(jwt.ParseECPublicKeyFromPEM), asAny(jwt.ParseECPrivateKeyFromPEM)
	case *jwt.SigningMethodEd25519:
		parsePublic, parsePrivate = asAny(jwt.ParseEdPublicKeyFromPEM), asAny(jwt.ParseEdPrivateKeyFromPEM)
	default:
		return fmt.Errorf("unsupported signing method: %T", s.method)
	}
	var err error
	if len(private) > 0 {
		if s.private, err = parsePrivate(private); err != nil {
			return err
		}
		s.public = s.private.(crypto.Signer).Public()
	}
	if len(public) > 0 {
		given, err := parsePublic(public)
		if err != nil {
			return err
		}
		if s.public != nil && !sameKey(s.public, given) {
			return errKeyMismatch
		}
		s.public = given
	}
	if s.public == nil {
		return errNoKey
	}
	return nil
}

func asAny[K any](parse func([]byte) (K, error)) func([]byte) (any, error) {
	return func(b []byte) (any, error) { return parse(b) }
}

func sameKey(a, b any) bool {
	switch a := a.(type) {
	case *rsa.PublicKey:
		return a.Equal(b)
	case *ecdsa.PublicKey:
		return a.Equal(b)
	case ed25519.PublicKey:
		return a.Equal(b)
	}
	return false
}

func (s *signed) Word() (string, error)   { return "", nil }
func (s *signed) Note(Login)              {}
func (s *signed) KnownFrom(string) uint64 { return 0 }

func (s *signed) Token(l Login) (string, error) {
	if s.private == nil {
		return "", errs.ErrVerifyOnlyKey
	}
	return jwt.NewWithClaims(s.method, jwt.MapClaims{
		"username": l.User, "revision": l.Revision, "exp": s.checked.now().Add(s.ttl).Unix(),
	}).SignedString(s.private)
}

// Identify returns the user and revision of a token.
func (s *signed) Identify(token string, _ uint64) (*Identity, bool) {
	if who, ok := s.checked.find(token, 0); ok {
		return &who, true
	}
	k, err := s.check(token)
	if err != nil {
		return nil, false
	}
	s.checked.add(k)
	return &k.who, true
}

func (s *signed) check(token string) (k ticket, err error) {
	parsed, err := jwt.Parse(token, func(t *jwt.Token) (any, error) {
		if t.Method.Alg() != s.method.Alg() {
			return nil, errors.New("unexpected signing method")
		}
		return s.public, nil
	}, jwt.WithTimeFunc(s.checked.now))
	if err != nil {
		return k, err
	}
	claims, _ := parsed.Claims.(jwt.MapClaims)
	name, named := claims["username"].(string)
	revision, dated := claims["revision"].(float64)
	if !named || !dated {
		return k, errors.New("token has no user name or no revision")
	}
	k = ticket{token: token, who: Identity{Name: name, Revision: uint64(revision)}}
	if end, err := claims.GetExpirationTime(); err == nil && end != nil {
		k.until = end.Time
	}
	return k, nil
}

// Forget does nothing, as in etcd, because the store's next revision makes the token outdated anyway.
func (s *signed) Forget(string) {}
func (s *signed) ForgetAll()    {}

func (s *signed) MemoryBytes() int64 { return s.checked.memoryBytes() }
