package etcdctl

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"keelson/internal/base/clock"
)

const envPrefix = "ETCDCTL_"

// Variables that only the watch command reads.
const (
	envWatchKey      = envPrefix + "WATCH_KEY"
	envWatchRangeEnd = envPrefix + "WATCH_RANGE_END"
)

func envName(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// applyEnviron sets the inherited flags from the environment. Setting both a flag and its variable is an
// error, even if the values are equal. The exception is --endpoints, which overrides its variable so that commands
// for one member work in a shell that is set up for the whole cluster. A command's local flags have no variables.
func (c *ctl) applyEnviron(cmd *cobra.Command) error {
	known := map[string]bool{}
	if cmd.Name() == "watch" {
		known[envWatchKey], known[envWatchRangeEnd] = true, true
	}
	present := map[string]bool{}
	for _, entry := range c.Environ {
		name, _, _ := strings.Cut(entry, "=")
		present[name] = true
	}

	conflict := ""
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		name := envName(f.Name)
		known[name] = true
		switch value := c.getenv(name); {
		case f.Changed && present[name] && f.Name != "endpoints":
			if conflict == "" {
				conflict = name
			}
		case value != "" && !f.Changed:
			// Invalid values are ignored, as in etcdctl.
			_ = cmd.InheritedFlags().Set(f.Name, value)
		}
	})
	if conflict != "" {
		c.logFatal(
			"conflicting environment variable is shadowed by corresponding command-line flag (either unset environment "+
				"variable or disable flag))",
			zap.String("environment-variable", conflict),
		)
		printHint(c, fmt.Sprintf("omit the flag, or unset %s.", conflict))
		return silent(exitError)
	}

	for _, entry := range c.Environ {
		name, _, _ := strings.Cut(entry, "=")
		if strings.HasPrefix(name, envPrefix) && !known[name] {
			c.logger(zapcore.WarnLevel).Warn("unrecognized environment variable",
				zap.String("environment-variable", entry))
		}
	}
	return nil
}

// dumpSettings prints the effective value of each inherited flag, for --debug.
func (c *ctl) dumpSettings(cmd *cobra.Command) {
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		value := f.Value.String()
		if list, ok := f.Value.(pflag.SliceValue); ok {
			value = fmt.Sprint(list.GetSlice())
		}
		fmt.Fprintf(c.Stderr, "%s=%s\n", envName(f.Name), value)
	})
}

// logger writes JSON lines to stderr.
func (c *ctl) logger(level zapcore.Level) *zap.Logger {
	return zap.New(c.logCore(level), zap.AddCaller(), zap.WithClock(clock.ForLogs(c.Clock)))
}

// logFatal logs a message at fatal level. Unlike zap's Fatal, it does not exit the process.
func (c *ctl) logFatal(message string, fields ...zap.Field) {
	entry := zapcore.Entry{Level: zapcore.FatalLevel, Time: c.Clock.Now(), Message: message}
	_ = c.logCore(zapcore.FatalLevel).Write(entry, fields) // nowhere to report a broken stderr
}

func (c *ctl) logCore(level zapcore.Level) zapcore.Core {
	cfg := zap.NewProductionEncoderConfig()
	cfg.EncodeTime = func(t time.Time, to zapcore.PrimitiveArrayEncoder) {
		to.AppendString(t.UTC().Format("2006-01-02T15:04:05.000000Z"))
	}
	cfg.EncodeDuration = zapcore.StringDurationEncoder
	return zapcore.NewCore(zapcore.NewJSONEncoder(cfg), zapcore.AddSync(c.Stderr), level)
}
