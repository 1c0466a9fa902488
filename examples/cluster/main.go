// Command cluster is the program of docs/guides/embedded-cluster.md. Its copies form a cluster.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/embedded"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := embedded.Run(ctx, work, embedded.Cluster("app")); err != nil {
		log.Fatal(err)
	}
}

func work(ctx context.Context, db *concord.Node) error {
	if _, err := db.Put(ctx, "started/"+db.Name(), "yes"); err != nil {
		return err
	}
	log.Println(db.Name(), "is ready")
	<-ctx.Done() // your application runs here
	return nil
}
