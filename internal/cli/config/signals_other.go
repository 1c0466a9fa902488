//go:build !unix

package config

import (
	"os"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
)

func parseSignal(string) (os.Signal, error) {
	return nil, cmdutil.Usagef("--signal is not supported on this operating system; omit it to restart the program")
}
