package keyring

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/safetext"
	"keelson/internal/base/vfs"
)

// Sources is the parsed value of --encryption-key. The zero value stands for no encryption.
type Sources struct {
	Plain  bool     // new files are plaintext
	Strict bool     // a data directory that is not fully encrypted is rejected
	list   []source // the first source wraps data keys; any source can unwrap them
}

type source struct {
	kind  string
	place string // name of a file, variable or program, or path of a socket
}

const (
	fromFile    = "file"
	fromEnv     = "env"
	fromCommand = "command"
	fromKMS     = "kms"
	plain       = "plain"
	strict      = "strict"
)

const (
	maxKeyText     = 1 << 20 // maximum total size of the key lines, in bytes
	commandTimeout = 30 * time.Second
)

// ParseSources parses the value of --encryption-key. Errors never quote the value, because the
// operator may have pasted a key into it.
func ParseSources(spec string) (s Sources, err error) {
	if spec == "" {
		return s, nil
	}
	for i, part := range strings.Split(spec, ",") {
		kind, place, _ := strings.Cut(strings.TrimSpace(part), ":")
		switch {
		case kind == plain && place == "":
			if i > 0 {
				return Sources{}, errors.New(
					`"plain" means that new files are plaintext, so it must come first; it is not needed to read plaintext files`,
				)
			}
			s.Plain = true
			continue
		case kind == strict && place == "":
			if i > 0 || !strings.Contains(spec, ",") {
				return Sources{}, errors.New(`"strict" must come first, followed by a source, as in strict,file:PATH`)
			}
			s.Strict = true
			continue
		case kind == fromKMS:
			path, ok := strings.CutPrefix(place, "unix://")
			if !ok || !strings.HasPrefix(path, "/") {
				return Sources{}, errors.New(
					`"kms:" needs the URL of a unix socket with three slashes, such as kms:unix:///run/kms/vault.sock`,
				)
			}
			place = path
		case kind != fromFile && kind != fromEnv && kind != fromCommand:
			return Sources{}, fmt.Errorf(
				"source %d is unknown: each must begin with file:, env:, command: or kms:unix://, or be plain or strict; "+
					"a key itself does not belong here, because other users can see it",
				i+1,
			)
		case place == "":
			return Sources{}, fmt.Errorf(
				"%q needs a name, such as file:/etc/keelson/keys, env:KEELSON_KEYS or command:/usr/local/bin/get-keys",
				kind+":",
			)
		}
		s.list = append(s.list, source{kind, place})
	}
	return s, nil
}

// secretVariables returns the environment variables in which the member gets secrets: the keys of the
// env: sources, the credentials for backups, and passwords. A command: source must not inherit them.
func (s Sources) secretVariables() []string {
	names := []string{
		"AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY", "AWS_SECRET_ACCESS_KEY", "AWS_SECRET_KEY", "AWS_SESSION_TOKEN",
		"ETCD_DISCOVERY_PASSWORD", "ETCD_ROOT_PASSWORD", "ETCDCTL_PASSWORD", "ETCDCTL_USER",
	}
	for _, source := range s.list {
		if source.kind == fromEnv {
			names = append(names, source.place)
		}
	}
	return names
}

func (s source) String() string {
	if s.kind == fromKMS {
		return "kms:unix://" + s.place
	}
	return s.kind + ":" + s.shownPlace()
}

// shownPlace returns s.place in a form that is safe to show in messages. Operators sometimes paste a key
// where a name belongs, or add program arguments, which may be credentials.
func (s source) shownPlace() string {
	place, rest := s.place, ""
	space := strings.IndexFunc(place, unicode.IsSpace)
	if space >= 0 && (s.kind != fromFile || pastedKey.MatchString(place)) {
		place, rest = place[:space], " "+safetext.Hidden
	}
	if pastedKey.MatchString(place) {
		return safetext.Hidden
	}
	return place + rest
}

// pastedKey matches 32 bytes in base64, with or without the padding, and an assignment to a variable.
var pastedKey = regexp.MustCompile(`=|(^|[:\s"'])[A-Za-z0-9+/]{43}($|[\s"'])`)

// withoutPlace removes s.place from an error that occurred while reading s, if messages must not show it.
func (s source) withoutPlace(err error) error {
	if s.shownPlace() == s.place {
		return err
	}
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	if s.kind == fromCommand {
		return fmt.Errorf("%w; command: takes the path of a program, without arguments", err)
	}
	return err
}

// outerKeys are the keys that a source has at the moment.
type outerKeys interface {
	// current reports whether e is wrapped under the key that the wrap method uses.
	current(e Entry) bool
	// wrap sets Key, Wrapped and Annotations of e.
	wrap(ctx context.Context, e *Entry, secret []byte) error
	// unwrap returns the secret. The caller checks its length.
	unwrap(ctx context.Context, e Entry) ([]byte, error)
}

// look reads the keys of a source, or the status of the KMS plugin.
func (s source) look(ctx context.Context, o *Options) (outerKeys, error) {
	var text []byte
	var err error
	switch s.kind {
	case fromKMS:
		p := &plugin{socket: s.place, clock: o.Clock, dial: o.Dial}
		return p, p.status(ctx)
	case fromFile:
		text, err = vfs.ReadFile(o.FS, s.place, maxKeyText)
	case fromEnv:
		text = []byte(o.Getenv(s.place))
	case fromCommand:
		err = within(ctx, o.Clock, commandTimeout, func(ctx context.Context) (err error) {
			text, err = o.RunProgram(ctx, s.place, o.Sources.secretVariables())
			return err
		})
	}
	if err != nil {
		return nil, s.withoutPlace(err)
	}
	return parseKeyLines(string(text))
}

// explain adds the source to an error. The result is an errs.Advice, so that the member does not add
// its own advice about data files. KMS errors may be temporary, so they are marked as unavailable.
func (s source) explain(err error) error {
	err = &errs.Advice{Err: fmt.Errorf("--encryption-key: %s: %w", s, err)}
	if s.kind == fromKMS {
		return unavailable{err}
	}
	return err
}

type unavailable struct{ error }

func (u unavailable) Unwrap() error { return u.error }

// within calls f with a context that ends after d.
func within(ctx context.Context, c clock.Clock, d time.Duration, f func(context.Context) error) error {
	ctx, cancel := lifecycle.New(c).WithTimeout(ctx, d)
	defer cancel()
	err := f(ctx)
	if err != nil && errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return fmt.Errorf("no response within %v", d)
	}
	return err
}
