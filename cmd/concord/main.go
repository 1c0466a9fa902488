// Command concord runs Concord servers, reads and writes keys, and administers clusters.
// The commands are in the packages below internal/cli.
package main

import (
	"os"

	"github.com/concord-kv/concord/internal/cli"
)

func main() { os.Exit(cli.Main()) }
