//go:build !unix

package config

import "github.com/concord-kv/concord/internal/cli/cmdutil"

func signalSender(string) (send func() error, err error) {
	return nil, cmdutil.Usagef("--signal is not supported on this operating system; omit it to restart the program")
}
