// Command concord is the smallest program that embeds Concord. Its argument is the data directory.
// It prints a line when the store is ready. It exits when its standard input is closed.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/concord-kv/concord"
)

func main() {
	node, err := concord.Open(context.Background(), os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	if _, err := node.Put(context.Background(), "ready", ""); err != nil {
		log.Fatal(err)
	}
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin) // an error also ends the input
}
