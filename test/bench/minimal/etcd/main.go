// Command etcd is the smallest program that embeds etcd. Its argument is the data directory. It
// prints a line when the store is ready. It exits when its standard input is closed.
package main

import (
	"fmt"
	"io"
	"log"
	"net/url"
	"os"

	"go.etcd.io/etcd/server/v3/embed"
)

func main() {
	cfg := embed.NewConfig()
	cfg.Dir, cfg.LogLevel = os.Args[1], "fatal"
	cfg.ListenClientUrls, cfg.ListenPeerUrls = nil, []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	e, err := embed.StartEtcd(cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer e.Close()
	<-e.Server.ReadyNotify()
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin) // an error also ends the input
}
