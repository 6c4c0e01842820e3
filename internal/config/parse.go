package config

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"keelson/internal/base/safetext"
)

// Input is the input of Parse.
type Input struct {
	Args     []string // without the program's name
	Environ  []string // "KEY=VALUE", as os.Environ returns them
	ReadFile func(name string) ([]byte, error)
	// Hostname returns the default member name under --peers. If it is nil, the name defaults to DefaultName.
	Hostname func() (string, error)
	Build    Build
}

// Note is a log message that Parse defers, because the logger cannot be created until parsing has finished.
type Note struct {
	Level  zapcore.Level
	Msg    string
	Fields []zap.Field
}

// Error implements error for a fatal note.
func (n *Note) Error() string {
	text := n.Msg
	for _, f := range n.Fields {
		if f.Type == zapcore.StringType {
			text += " " + f.String
		}
	}
	return text
}

// Outcome tells the caller of Parse what to do next. At most one of Done, Err and Fatal is set. If none is,
// the member can start.
type Outcome struct {
	// Done tells the caller to print Stdout and Stderr and exit with Code, without logging anything.
	Done           bool
	Code           int
	Stdout, Stderr string
	// Preface is printed to stdout before both of them, so that it comes first on a terminal and in a pipe.
	Preface string
	// Notes are logged in order, before Err or Fatal.
	Notes []Note
	// Err is the reason why the configuration was rejected. The caller should log it as "failed to verify flags"
	// and exit with code 1. Config.Log is still usable.
	Err error
	// Fatal is a line to log at fatal level before exiting with 1.
	Fatal *Note
}

// ErrAdvertiseRequired is an error for which etcd logs an additional line.
var ErrAdvertiseRequired = errors.New("--advertise-client-urls is required when --listen-client-urls is set explicitly")

// parser holds the state of one call to Parse.
type parser struct {
	in    Input
	c     Config
	table []setting
	flags *flag.FlagSet
	// The given field holds the flag names (or file keys) that the operator set.
	given map[string]bool
	// onCommandLine holds the names of the flags that were given as arguments.
	onCommandLine map[string]bool
	// fromFile is set if a configuration file is used, in which case messages name file keys rather than flags.
	fromFile bool
	// The former field holds the values of renamed settings.
	former map[string]string
	notes  []Note
}

func (p *parser) note(level zapcore.Level, msg string, fields ...zap.Field) {
	p.notes = append(p.notes, Note{level, msg, fields})
}

// Parse reads the command line, then either the configuration file or the
// environment, and checks the result.
func Parse(in Input) (Config, Outcome) {
	p := &parser{in: in, c: Default(), given: map[string]bool{}, former: map[string]string{}}
	p.table = settings(&p.c)

	var file string
	var version bool
	var stderr strings.Builder
	p.flags = p.flagSet(&stderr, &file, &version)
	p.registerFormers()
	if err := p.flags.Parse(in.Args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return p.c, Outcome{Done: true, Preface: introduction, Stderr: stderr.String(), Stdout: HelpText()}
		}
		return p.c, Outcome{Done: true, Code: 2, Stderr: stderr.String()}
	}
	if word := p.flags.Arg(0); p.flags.NArg() > 0 {
		return p.c, Outcome{Err: fmt.Errorf("%q is not a valid flag", word)}
	}
	if version {
		return p.c, Outcome{Done: true, Stdout: in.Build.VersionText()}
	}

	p.onCommandLine = map[string]bool{}
	p.flags.Visit(func(f *flag.Flag) { p.onCommandLine[f.Name] = true })

	if file == "" {
		file = getenv(in.Environ, "ETCD_CONFIG_FILE")
	}
	var out Outcome
	if file != "" {
		out = p.readFile(file)
	} else {
		out = p.readEnv()
	}
	if !out.Done && out.Fatal == nil && out.Err == nil {
		out.Err = p.takeFormers()
	}
	if !out.Done && out.Fatal == nil && out.Err == nil {
		out = p.finish()
	}
	out.Notes = p.notes
	return p.c, out
}

// flagSet returns a flag set with every setting in the table, plus the two flags that are not settings.
func (p *parser) flagSet(stderr io.Writer, file *string, version *bool) *flag.FlagSet {
	fs := flag.NewFlagSet("etcd", flag.ContinueOnError)
	fs.SetOutput(stderr)
	fs.Usage = func() { fmt.Fprintln(stderr, UsageText()) }
	for _, s := range p.table {
		if s.name != "" {
			fs.Var(s.option, s.name, s.help)
		}
	}
	fs.StringVar(file, "config-file", "", "")
	fs.BoolVar(version, "version", false, "")
	return fs
}

// getenv returns the first value of a variable, like the C library.
func getenv(environ []string, key string) string {
	for _, kv := range environ {
		if k, v, ok := strings.Cut(kv, "="); ok && k == key {
			return v
		}
	}
	return ""
}

// The hidden constant is shown in place of a secret.
const hidden = safetext.Hidden

// shownValue returns the value of a flag as it may be logged or shown.
func shownValue(flag, value string) string {
	switch flag {
	case "discovery-password":
		return hidden
	case "encryption-key", "backup-url", "backup-key", "backup-identity":
		return hidden // these take no secrets, but operators paste secrets by mistake
	case "discovery-user":
		user, _, hasPassword := strings.Cut(value, ":") // the syntax of etcdctl --user
		if hasPassword {
			return user + ":" + hidden
		}
	case "discovery-endpoints":
		value = strings.Join(Discovery{Endpoints: strings.Split(value, ",")}.Addresses(), ",")
	}
	return safetext.HideSecrets(value)
}

// HideSecrets returns a command line without secrets, for the log and for /debug/vars.
func HideSecrets(args []string) []string {
	shown := make([]string, len(args))
	previous := "" // the name of the previous argument, if that is a flag without "="
	for i, arg := range args {
		shown[i] = shownValue(previous, arg)
		// The shell splits an unquoted backup key file into words, which separates the key from its label.
		if i > 0 && isBackupKeyLabel(args[i-1]) {
			shown[i] = hidden
		}
		previous = ""
		name, value, joined := strings.Cut(arg, "=")
		switch {
		case !strings.HasPrefix(name, "-"):
		case !joined:
			previous = strings.TrimLeft(name, "-")
		case shown[i] != hidden:
			shown[i] = name + "=" + shownValue(strings.TrimLeft(name, "-"), value)
		}
	}
	return shown
}

// secretVariable matches the names of unknown environment variables whose values are not logged.
var secretVariable = regexp.MustCompile(`PASS|PWD|SECRET|TOKEN|KEY|CREDENTIAL|AUTH|USER`)

// readEnv sets the flags that are not on the command line from the environment.
func (p *parser) readEnv() Outcome {
	if v := getenv(p.in.Environ, "ETCD_VERSION"); v != "" {
		p.note(zap.WarnLevel, "cannot set special environment variable",
			zap.String("key", "ETCD_VERSION"), zap.String("value", v))
		p.in.Environ = slices.DeleteFunc(slices.Clone(p.in.Environ), func(kv string) bool {
			return strings.HasPrefix(kv, "ETCD_VERSION=")
		})
	}
	onCommandLine := map[string]bool{}
	p.flags.Visit(func(f *flag.Flag) { onCommandLine[p.variableOf(f.Name)] = true })

	used := map[string]bool{}
	var bad error
	p.flags.VisitAll(func(f *flag.Flag) {
		key := p.variableOf(f.Name)
		value := getenv(p.in.Environ, key)
		if onCommandLine[key] || value == "" {
			return
		}
		used[key] = true
		err := p.flags.Set(f.Name, value)
		switch {
		case err != nil && isFormer(f.Name):
			p.ignoreFormer(key, f.Name)
			return
		case err != nil:
			bad = fmt.Errorf("invalid value %q for %s: %w", value, key, err)
			return
		case formerNeedsData(f.Name, value):
			return // takeFormers warns, without the value, which may belong to another program
		case p.isKeelsonFlag(f.Name):
			p.c.fromEnviron = append(p.c.fromEnviron, f.Name)
		}
		p.note(zap.InfoLevel, "recognized and used environment variable",
			zap.String("variable-name", key), zap.String("variable-value", shownValue(f.Name, value)))
	})
	if fatal := p.checkUnusedEnv(used, onCommandLine); fatal != nil {
		return Outcome{Fatal: fatal}
	}
	p.flags.Visit(func(f *flag.Flag) { p.given[f.Name] = true })
	return Outcome{Err: bad}
}

// checkUnusedEnv warns about unknown variables. It is fatal if a setting has both a flag and a
// variable, as in etcd.
func (p *parser) checkUnusedEnv(used, onCommandLine map[string]bool) *Note {
	for _, kv := range p.in.Environ {
		key, _, ok := strings.Cut(kv, "=")
		switch {
		case !ok:
			p.note(zap.WarnLevel, "found invalid environment variable", zap.String("environment-variable", kv))
		case used[key]:
		case onCommandLine[key]:
			return &Note{
				zap.FatalLevel,
				"conflicting environment variable is shadowed by corresponding command-line flag (either unset " +
					"environment variable or disable flag))",
				[]zap.Field{zap.String("environment-variable", key)},
			}
		case strings.HasPrefix(key, keelsonPrefix):
			// Only the name is logged, because such a variable may hold encryption keys.
			if !strings.Contains(p.c.Encryption.Key, "env:"+key) {
				p.note(zap.WarnLevel, "unrecognized environment variable", zap.String("environment-variable", key))
			}
		case strings.HasPrefix(key, etcdPrefix):
			if p.noteMisplacedVariable(key) {
				continue
			}
			if secretVariable.MatchString(key) || strings.Contains(p.c.Encryption.Key, "env:"+key) {
				kv = key + "=" + hidden
			}
			p.note(zap.WarnLevel, "unrecognized environment variable", zap.String("environment-variable", kv))
		}
	}
	return nil
}

// isBackupKeyLabel reports whether an argument ends with the label of a secret in a backup key file.
func isBackupKeyLabel(arg string) bool {
	return strings.HasSuffix(arg, "keelson-signing-key:") || strings.HasSuffix(arg, "keelson-digest-key:")
}
