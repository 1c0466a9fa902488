package server

import (
	"context"
	"errors"
	"log/slog"

	"github.com/concord-kv/concord/internal/server/pages"
	"github.com/concord-kv/concord/internal/sys/logqueue"
)

// Starting is a temporary server that answers clients while a member starts. The start can take
// long if the member waits for other members.
//
// Only /livez and the web console, if enabled, work. All other requests fail with HTTP status 503
// or the gRPC code Unavailable. The error says why the member is not ready. A request to etcd's
// JSON gateway first waits for the end of the start, at most for [EtcdConfig.RequestTimeout].
type Starting struct {
	server *pages.Starting
	log    *slog.Logger
}

// NewStarting serves the listeners in cfg.Listeners. Call its method Stop before you pass cfg to
// New.
func NewStarting(cfg Config) *Starting {
	cfg = cfg.withDefaults()
	return &Starting{log: cfg.Logger, server: pages.NewStarting(pages.StartingConfig{
		Listeners: cfg.Listeners, TLS: cfg.TLS, Handshake: cfg.Handshake, Origins: cfg.HTTP.Origins, Console: cfg.HTTP.Console,
		RequestTimeout: cfg.Etcd.RequestTimeout, Logger: cfg.Logger,
	})}
}

// SetReason sets the reason that clients receive, for example "waiting for n2".
func (s *Starting) SetReason(reason string) { s.server.SetReason(reason) }

// Live returns nil, because the process runs.
func (s *Starting) Live(context.Context) error { return nil }

// Ready always returns an error, which explains why the member does not serve requests yet.
func (s *Starting) Ready(context.Context) error { return errors.New(s.server.Reason()) }

// Stop closes all client connections, but not the listeners. Before it closes a connection, it
// responds to the requests in progress, which takes at most two seconds.
func (s *Starting) Stop() {
	s.server.Stop()
	logqueue.Flush(s.log)
}
