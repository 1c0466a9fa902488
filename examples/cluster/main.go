// Command cluster is a complete program whose copies form a cluster. See docs/guides/embedded-cluster.md.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"log"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

var (
	name    = flag.String("name", "app1", "name of this copy and of its data directory")
	peer    = flag.String("peer", "127.0.0.1:2380", "address for the other copies")
	clients = flag.String("clients", "127.0.0.1:2379", "address for the concord command")
	join    = flag.String("join", "127.0.0.1:2380", "peer addresses of other copies")
	first   = flag.Bool("first", false, "form the cluster if it does not exist")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	for errors.Is(err, concord.ErrRemovedWhileAbsent) || errors.Is(err, concord.ErrLostEntries) {
		err = run(ctx) // joins with a new member ID
	}
	stop()
	if err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	host, _, _ := net.SplitHostPort(*peer)
	discovery := []concord.ClusterOption{
		concord.Listen(*peer), concord.Gossip(net.JoinHostPort(host, "0")),
		concord.Join(strings.Split(*join, ",")...), concord.NoMulticast(),
	}
	if !*first {
		discovery = append(discovery, concord.JoinOnly())
	}
	db, err := concord.Open(ctx, *name, concord.Name(*name), concord.Cluster("app", discovery...),
		concord.SecretFile("cluster.secret"), concord.ClientAddrs(*clients), concord.Heal(), concord.Logger(slog.Default()))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }() // hands the vote to a new copy
	if err := db.Ready(ctx); err != nil {
		return err
	}
	if err := requireTokens(ctx, db); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", *clients)
	if err != nil {
		return err
	}
	srv, err := server.New(db, db, server.Config{Listeners: []net.Listener{listener}})
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	log.Print(*name, " is ready")
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return srv.Run(ctx) })
	group.Go(func() error { return work(ctx, db) })
	return group.Wait()
}

// requireTokens turns authentication on. One copy succeeds, and saves the first token.
func requireTokens(ctx context.Context, db *concord.Node) error {
	if !*first {
		return nil
	}
	token := kv.NewSecretToken()
	id, err := kv.ParseSecretToken(token)
	if err != nil {
		return err
	}
	if done, err := db.Bootstrap(ctx, id); !done {
		return err
	}
	return os.WriteFile("root.token", []byte(token), 0o600)
}

// work is your application. Calls on db need no token.
func work(ctx context.Context, db *concord.Node) error {
	changes, err := db.Subscribe(ctx, "member.added", "member.promoted", "member.demoted")
	if err != nil {
		return err
	}
	for tick := time.Tick(time.Second); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-db.Done():
			return cmp.Or(db.Err(), context.Canceled)
		case event := <-changes.Events():
			log.Print(event.Name())
		case now := <-tick:
			if _, err := db.Put(ctx, "seen/"+*name, now.Format(time.RFC3339), kv.WithTTL(time.Minute)); err != nil {
				log.Print(err)
			}
		}
	}
}
