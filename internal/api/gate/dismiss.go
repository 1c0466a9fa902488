package gate

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
)

const (
	// fewConns is the number of connections whose clients the other members can take at once.
	fewConns = 100
	// dismissInterval is the time between the dismissals of two connections.
	dismissInterval = 10 * time.Millisecond
)

// dismissible contains the open streams that [Gate.Dismiss] ends.
type dismissible struct {
	mu      sync.Mutex
	streams map[*func()]ConnID
}

// OnDismiss registers the function that ends a stream of a connection. The function must not block,
// and can still be called after done.
func (g *Gate) OnDismiss(conn ConnID, end func()) (done func()) {
	return g.dismissible.add(conn, end)
}

func (d *dismissible) add(conn ConnID, end func()) (remove func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.streams == nil {
		d.streams = map[*func()]ConnID{}
	}
	d.streams[&end] = conn
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.streams, &end)
	}
}

func (d *dismissible) byConn() map[ConnID][]func() {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := map[ConnID][]func(){}
	for end, conn := range d.streams {
		all[conn] = append(all[conn], *end)
	}
	return all
}

// Dismiss ends the open watches, one connection after another, so that their clients move to other
// members gradually. If thousands moved at once, their handshakes would delay their renewals. It
// returns within the limit.
//
// The member still accepts everything, because a client with only one address returns to it.
// Dismiss does nothing if few connections have watches, or if no other member can serve them.
func (g *Gate) Dismiss(ctx context.Context, limit time.Duration, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conns := g.dismissible.byConn()
	if len(conns) <= fewConns || !g.hasOtherMembers(ctx) {
		return
	}
	interval := min(dismissInterval, limit/time.Duration(len(conns)))
	log.Info("member moves its clients to other members before it stops",
		"connections", len(conns), "duration", (interval * time.Duration(len(conns))).Round(100*time.Millisecond))
	next := time.Now()
	for _, streams := range conns { // in any order
		for _, end := range streams {
			end()
		}
		next = next.Add(interval)
		if !retry.Sleep(ctx, time.Until(next)) {
			return
		}
	}
}

// hasOtherMembers reports whether the cluster has a quorum and more than one member.
func (g *Gate) hasOtherMembers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, g.cfg.NoLeader)
	defer cancel()
	members, err := g.cfg.Cluster.Members(ctx)
	return err == nil && len(members) > 1
}
