//go:build !unix

package config

import (
	"os"

	"github.com/concord-kv/concord/internal/input/usererr"
)

func parseSignal(string) (os.Signal, error) {
	return nil, usererr.Usagef("--signal is not supported on this operating system; omit it to restart the program")
}
