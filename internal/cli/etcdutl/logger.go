package etcdutl

import (
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"keelson/internal/base/clock"
)

// logger returns a logger that writes to stderr. It uses the console format of etcd's etcdutl, because scripts
// parse that format:
//
//	time TAB level TAB caller TAB message TAB {"key": "value"}
func (u *utl) logger() *zap.Logger {
	encoder := zapcore.NewConsoleEncoder(zapcore.EncoderConfig{
		TimeKey: "ts", LevelKey: "level", NameKey: "logger", CallerKey: "caller", MessageKey: "msg",
		LineEnding: zapcore.DefaultLineEnding, EncodeLevel: zapcore.LowercaseLevelEncoder,
		EncodeTime: zapcore.RFC3339TimeEncoder, EncodeDuration: zapcore.StringDurationEncoder,
		EncodeCaller: zapcore.ShortCallerEncoder,
	})
	level := zapcore.InfoLevel
	if u.quiet {
		level = zapcore.WarnLevel
	}
	core := zapcore.NewCore(encoder, zapcore.Lock(zapcore.AddSync(u.Stderr)), level)
	return zap.New(core, zap.AddCaller(), zap.WithClock(clock.ForLogs(u.Clock)))
}
