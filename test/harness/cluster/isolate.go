package cluster

import (
	"errors"
	"net"
	"os"
	"slices"
)

const isolatedVariable = "ISOLATED_TEST"

// RunIsolated starts this executable again in a new network namespace that has only the loopback
// device. The new process has an empty home directory, and inherits only the environment variable
// PATH.
func RunIsolated(args ...string) (err error) {
	if os.Getenv(isolatedVariable) != "" {
		return errors.New("the new network namespace has another device than loopback")
	}
	home, err := os.MkdirTemp("", "concord-home-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(home)
	namespace, err := NewNamespace("isolated")
	if err != nil {
		return err
	}
	cmd := namespace.Command(os.Args[0], args...)
	cmd.Env = []string{isolatedVariable + "=1", "HOME=" + home, "TMPDIR=" + home, "PATH=" + os.Getenv("PATH")}
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	endWithParent(cmd)
	return errors.Join(cmd.Run(), namespace.Delete())
}

// Isolated reports whether [RunIsolated] has started this process, and only loopback is up.
func Isolated() bool {
	devices, err := net.Interfaces()
	external := func(d net.Interface) bool { return d.Flags&net.FlagUp != 0 && d.Flags&net.FlagLoopback == 0 }
	return os.Getenv(isolatedVariable) != "" && err == nil && !slices.ContainsFunc(devices, external)
}
