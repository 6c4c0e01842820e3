package observability

import (
	"fmt"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/systemd"
	"go.uber.org/zap"
	"go.uber.org/zap/buffer"
	"go.uber.org/zap/zapcore"
	"gopkg.in/natefinch/lumberjack.v2"

	"keelson/internal/base/clock"
	"keelson/internal/base/safetext"
)

// LogOptions is the configuration of a Log.
type LogOptions struct {
	Level   string // debug, info, warn, error, dpanic, panic, fatal
	Format  string // json or console
	Outputs []string
	// Rotate enables rotation of the log file. Outputs must name a single file.
	Rotate     bool
	MaxSizeMB  int
	MaxAgeDays int
	MaxBackups int
	LocalTime  bool
	Compress   bool
	Clock      clock.Clock
	// Stderr is the output for "default" and "stderr". If it is nil, os.Stderr is used.
	Stderr io.Writer
}

// timeLayout has microseconds, and Z or a numeric zone without a colon.
const timeLayout = "2006-01-02T15:04:05.000000Z0700"

// Lines with the same level and message are sampled after the first sampleFirst in each second, so that
// a repeated error does not fill the disk.
const (
	sampleFirst      = 100
	sampleThereafter = 100
)

// Names of outputs that are not files.
const (
	outDefault = "default"
	outStderr  = "stderr"
	outStdout  = "stdout"
	outJournal = "systemd/journal"
	outNull    = "/dev/null"
)

// Log is a logger together with its outputs. Logging never waits for an output; see the output type.
type Log struct {
	*zap.Logger
	// Text is for libraries that log plain text. It writes to stderr.
	Text io.Writer

	clock      clock.Clock
	outputs    []*output
	dropped    atomic.Uint64
	closeFiles []func()
}

// NewLog opens the outputs and returns a Log that writes to them. The caller must call Close.
func NewLog(o LogOptions) (*Log, error) {
	level, err := zapcore.ParseLevel(o.Level)
	if err != nil {
		return nil, err
	}
	if slices.Contains(o.Outputs, outJournal) {
		// Use JSON, as etcd does, because the journal priority is parsed from the JSON.
		o.Format = "json"
	}
	encoder, err := newEncoder(o.Format)
	if err != nil {
		return nil, err
	}
	if o.Stderr == nil {
		o.Stderr = os.Stderr
	}
	l := &Log{clock: o.Clock}
	encode := func(e zapcore.Entry, fields []zapcore.Field) ([]byte, error) {
		line, err := encoder.EncodeEntry(e, fields)
		if err != nil {
			return nil, err
		}
		return line.Bytes(), nil
	}
	stderr := l.start(&output{sink: zapcore.AddSync(o.Stderr), encode: encode, errors: io.Discard})
	l.Text = stderr
	var core zapcore.Core
	switch {
	case slices.Contains(o.Outputs, outNull):
		core = zapcore.NewNopCore()
	default:
		var sinks []zapcore.WriteSyncer
		for _, name := range o.Outputs {
			if name == outDefault || name == outStderr {
				sinks = append(sinks, stderr)
				continue
			}
			sink, err := l.open(name, o)
			if err != nil {
				l.Close()
				return nil, err
			}
			sinks = append(sinks, l.start(&output{sink: sink, encode: encode, errors: stderr}))
		}
		core = zapcore.NewCore(sanitizing{cutting{encoder}}, zapcore.NewMultiWriteSyncer(sinks...), level)
	}
	l.Logger = zap.New(core, loggerOptions(o.Clock)...)
	return l, nil
}

// start adds an output and starts its goroutine.
func (l *Log) start(o *output) *output {
	o.clock, o.dropped = l.clock, &l.dropped
	o.start()
	l.outputs = append(l.outputs, o)
	return o
}

// Dropped returns how many lines were lost.
func (l *Log) Dropped() uint64 { return l.dropped.Load() }

// Close waits up to flushWait for the queued lines to be written, then closes the files. Lines that are
// logged afterwards are lost.
func (l *Log) Close() {
	for _, o := range l.outputs {
		o.close()
	}
	limit := l.clock.NewTimer(flushWait)
	defer limit.Stop()
	for _, o := range l.outputs {
		select {
		case <-o.ended:
		case <-limit.C():
			return // leave the files open, because one may still be in use
		}
	}
	for _, closeFile := range l.closeFiles {
		closeFile()
	}
}

// NewLoggerTo returns a logger with the same format that writes to w on the caller's goroutine, for
// tests.
func NewLoggerTo(w io.Writer, level zapcore.Level, c clock.Clock) *zap.Logger {
	encoder := zapcore.NewJSONEncoder(encoderConfig())
	return zap.New(zapcore.NewCore(encoder, zapcore.Lock(zapcore.AddSync(w)), level), loggerOptions(c)...)
}

func loggerOptions(c clock.Clock) []zap.Option {
	return []zap.Option{
		zap.AddCaller(),
		zap.AddStacktrace(zapcore.ErrorLevel),
		zap.WithClock(clock.ForLogs(c)),
		zap.WrapCore(func(core zapcore.Core) zapcore.Core {
			return zapcore.NewSamplerWithOptions(core, time.Second, sampleFirst, sampleThereafter)
		}),
	}
}

func encoderConfig() zapcore.EncoderConfig {
	return zapcore.EncoderConfig{
		LevelKey:       "level",
		TimeKey:        "ts",
		NameKey:        "logger",
		CallerKey:      "caller",
		MessageKey:     "msg",
		StacktraceKey:  "stacktrace",
		LineEnding:     zapcore.DefaultLineEnding,
		EncodeLevel:    zapcore.LowercaseLevelEncoder,
		EncodeTime:     zapcore.TimeEncoderOfLayout(timeLayout),
		EncodeDuration: zapcore.StringDurationEncoder,
		EncodeCaller:   zapcore.ShortCallerEncoder,
	}
}

func newEncoder(format string) (zapcore.Encoder, error) {
	switch format {
	case "json", "":
		return zapcore.NewJSONEncoder(encoderConfig()), nil
	case "console":
		return zapcore.NewConsoleEncoder(encoderConfig()), nil
	}
	return nil, fmt.Errorf("unknown log format: %s, supported values json, console", format)
}

// Fields can contain client input of any size. If a line exceeds lineBytes, each of its fields is
// truncated to fieldBytes.
const (
	lineBytes  = 256 << 10
	fieldBytes = 4 << 10
)

// cutting is an encoder that truncates the fields of long lines.
type cutting struct{ zapcore.Encoder }

func (c cutting) Clone() zapcore.Encoder { return cutting{c.Encoder.Clone()} }

func (c cutting) EncodeEntry(e zapcore.Entry, fields []zapcore.Field) (*buffer.Buffer, error) {
	line, err := c.Encoder.EncodeEntry(e, fields)
	if err != nil || line.Len() <= lineBytes {
		return line, err
	}
	fields = slices.Clone(fields) // the long line is not freed, because the pool would retain its memory
	for i, f := range fields {
		values := zapcore.NewMapObjectEncoder()
		f.AddTo(values)
		if text := fmt.Sprint(values.Fields[f.Key]); len(text) > fieldBytes {
			fields[i] = zap.String(f.Key, fmt.Sprintf("%s... (%d bytes)", text[:fieldBytes], len(text)))
		}
	}
	return c.Encoder.EncodeEntry(e, fields)
}

// sanitizing is an encoder whose lines are safe to show on a terminal and have no secrets that
// safetext recognizes.
type sanitizing struct{ zapcore.Encoder }

func (s sanitizing) Clone() zapcore.Encoder { return sanitizing{s.Encoder.Clone()} }

func (s sanitizing) EncodeEntry(e zapcore.Entry, fields []zapcore.Field) (*buffer.Buffer, error) {
	// The console format writes the fields as JSON, but writes the message unescaped.
	e.Message = safetext.Escape(e.Message)
	line, err := s.Encoder.EncodeEntry(e, fields)
	if err != nil {
		return nil, err
	}
	text := safetext.JSON(safetext.HideSecrets(line.String()))
	line.Reset()
	line.AppendString(text)
	return line, nil
}

// open opens a file, stdout or journald.
func (l *Log) open(name string, o LogOptions) (zapcore.WriteSyncer, error) {
	switch {
	case name == outJournal:
		if err := systemd.DialJournal(); err != nil {
			return nil, fmt.Errorf("can't find journal (%w)", err)
		}
		return zapcore.AddSync(journald{}), nil
	case name != outStdout && o.Rotate:
		rotated := &lumberjack.Logger{
			Filename: name, MaxSize: o.MaxSizeMB, MaxAge: o.MaxAgeDays,
			MaxBackups: o.MaxBackups, LocalTime: o.LocalTime, Compress: o.Compress,
		}
		l.closeFiles = append(l.closeFiles, func() { _ = rotated.Close() }) // all lines are written
		return zapcore.AddSync(rotated), nil
	case isNamedPipe(name):
		return &namedPipe{path: name}, nil
	}
	sink, closeFile, err := zap.Open(name)
	if err != nil {
		return nil, err
	}
	l.closeFiles = append(l.closeFiles, closeFile)
	return sink, nil
}
