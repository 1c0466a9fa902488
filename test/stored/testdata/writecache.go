// Command writecache saves the prefix app/ in a cache of package config. The script
// write-samples.sh builds it with the source of a release.
//
// Usage: writecache ENDPOINT FILE
package main

import (
	"context"
	"log"
	"os"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/config"
)

type settings struct {
	Port     int
	Greeting string
}

func main() {
	c, err := client.New(client.Config{Endpoints: []string{os.Args[1]}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	cache := config.Cache{File: os.Args[2]}
	if _, err := config.BindCached(context.Background(), c, "app/", settings{}, cache); err != nil {
		log.Fatal(err)
	}
}
