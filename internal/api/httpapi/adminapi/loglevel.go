package adminapi

import (
	"context"
	"log/slog"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
)

// logLevel serves the routes for the log level.
type logLevel struct {
	level *slog.LevelVar
	log   *slog.Logger
	audit func(ctx context.Context, level string)
}

// LogRoutes returns the routes that read and set the log level of this member. If level
// is nil, the routes return an error with the code [kv.Unsupported].
func LogRoutes(level *slog.LevelVar, log *slog.Logger, audit func(ctx context.Context, level string)) []httpapi.Route {
	l := &logLevel{level, log, audit}
	return []httpapi.Route{
		httpapi.Bind(&wire.GetLogLevel, l.get),
		httpapi.Bind(&wire.SetLogLevel, l.set),
	}
}

func (l *logLevel) get(context.Context, *wire.None) (out wire.LogLevel, err error) {
	if l.level == nil {
		_, err = supported[any](nil)
		return out, err
	}
	return wire.FromLogLevel(l.level.Level()), nil
}

func (l *logLevel) set(ctx context.Context, to *wire.LogLevel) (out wire.LogLevel, err error) {
	before, err := l.get(ctx, nil)
	if err != nil {
		return out, err
	}
	level, err := wire.ToLogLevel(*to)
	if err != nil {
		return out, err
	}
	logChange := func() {
		l.log.Warn("changed the log level", "from", before.Level, "to", wire.FromLogLevel(level).Level)
	}
	// Log the change while the more verbose of the two levels is active. The other level could
	// suppress the message.
	if level > l.level.Level() {
		logChange()
		l.level.Set(level)
	} else {
		l.level.Set(level)
		logChange()
	}
	l.audit(ctx, wire.FromLogLevel(level).Level)
	return l.get(ctx, nil)
}
