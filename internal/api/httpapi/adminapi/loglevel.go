package adminapi

import (
	"context"
	"log/slog"
	"net/http"
	"strings"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
)

// LogLevel is the minimum level of the member's log output: debug, info, warn,
// error, or a value between them such as info+2.
type LogLevel struct {
	Level string `json:"level"`
}

// logLevel serves the routes for the log level.
type logLevel struct {
	level *slog.LevelVar
	log   *slog.Logger
}

// LogRoutes returns the routes that read and set the log level of this member. If level
// is nil, the routes return an error with the code [kv.Unsupported].
func LogRoutes(level *slog.LevelVar, log *slog.Logger) []httpapi.Route {
	l := &logLevel{level, log}
	return []httpapi.Route{
		route(http.MethodGet, "/v1/log-level", kv.ReadTelemetry, httpapi.JSON(l.get)),
		route(http.MethodPut, "/v1/log-level", kv.ManageCluster, httpapi.JSON(l.set)),
	}
}

func (l *logLevel) get(context.Context, *noBody) (out LogLevel, err error) {
	if l.level == nil {
		_, err = supported[any](nil)
		return out, err
	}
	return LogLevel{strings.ToLower(l.level.Level().String())}, nil
}

func (l *logLevel) set(ctx context.Context, to *LogLevel) (out LogLevel, err error) {
	before, err := l.get(ctx, nil)
	if err != nil {
		return out, err
	}
	var level slog.Level
	if level.UnmarshalText([]byte(to.Level)) != nil {
		return out, kv.Errorf(kv.InvalidArgument, "unknown log level %q: use debug, info, warn or error", to.Level)
	}
	logChange := func() {
		l.log.Warn("changed the log level", "from", before.Level, "to", strings.ToLower(level.String()))
	}
	if level > l.level.Level() { // log the change while the old level still allows it
		logChange()
		l.level.Set(level)
	} else {
		l.level.Set(level)
		logChange()
	}
	return l.get(ctx, nil)
}
