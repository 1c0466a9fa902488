package server_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/server"
)

// A program serves its embedded member to network clients.
func Example() {
	dir, err := os.MkdirTemp("", "concord-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	node, err := concord.Open(ctx, dir)
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	if err := node.Ready(ctx); err != nil {
		log.Fatal(err)
	}
	s, err := server.New(node, node, server.Config{Addrs: []string{"127.0.0.1:0"}}) // the node is the store and the cluster
	if err != nil {
		log.Fatal(err)
	}
	stopped := make(chan error)
	go func() { stopped <- s.Run(ctx) }()

	c, err := client.New(client.Config{Endpoints: []string{s.Addrs()[0].String()}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	res, err := c.Put(ctx, "greeting", "hello")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("revision", res.Revision)

	stop() // stop the server before the node is closed
	if err := <-stopped; err != nil {
		log.Fatal(err)
	}
	// Output: revision 2
}
