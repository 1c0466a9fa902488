//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// sandboxArgument is the command-line argument that marks the child process inside the sandbox.
const sandboxArgument = "sandbox"

// runInSandbox runs this program as the first process of new namespaces. When this process ends,
// the kernel kills all other processes of the sandbox and removes its mounts.
func runInSandbox(ctx context.Context, env, args []string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, program, append([]string{sandboxArgument}, args...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = env, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	return cmd.Run()
}

// prepareSandbox assigns all addresses of 10.0.0.0/8 to the loopback device. It also replaces /run
// by an empty directory, and /etc by a copy.
func prepareSandbox() error {
	if os.Getpid() != 1 || os.Getppid() != 0 {
		return errors.New("the argument " + sandboxArgument + " is only for internal use")
	}
	for _, command := range [][]string{
		{"mount", "--make-rprivate", "/"},
		{"mount", "--no-mtab", "-t", "proc", "proc", "/proc"},
		{"mount", "--no-mtab", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run"},
		{"cp", "-a", "/etc", "/run/etc"},
		{"mount", "--no-mtab", "--bind", "/run/etc", "/etc"},
		{"ip", "link", "set", "lo", "up"},
		{"ip", "addr", "add", "10.0.0.1/8", "dev", "lo"},
		// systemd-resolved sends no queries unless a device other than the loopback device has an
		// address.
		{"ip", "link", "add", "eth0", "up", "type", "veth", "peer", "name", "eth1"},
		{"ip", "link", "set", "eth1", "up"},
		{"ip", "addr", "add", "192.168.0.1/24", "dev", "eth0"},
	} {
		if _, err := cluster.Run(command[0], command[1:]...); err != nil {
			return fmt.Errorf("prepare sandbox: %w", err)
		}
	}
	return writeFiles(map[string]string{
		"/etc/resolv.conf":   "nameserver 127.0.0.1\noptions timeout:1\n",
		"/etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
	})
}

// writeFiles writes each text to its path. If the path is a symbolic link, it replaces the link
// instead of following it, because a link in /etc can point to a file outside the sandbox.
func writeFiles(files map[string]string) error {
	for path, text := range files { // the order has no effect
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.RemoveAll(path)); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}
