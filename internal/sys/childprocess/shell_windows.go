package childprocess

import (
	"os/exec"
	"slices"
	"strings"
	"syscall"
)

// Shell returns the program and the arguments with which [Run] runs command in the shell of the system.
func Shell(command string) (name string, args []string) { return "cmd", []string{"/s", "/c", command} }

// quoteForShell makes a command from [Shell] reach cmd.exe unchanged. Package exec would escape each quote with a backslash, which
// cmd.exe does not understand. So quoteForShell only wraps the command in one pair of quotes, which 'cmd.exe /s' removes.
func quoteForShell(cmd *exec.Cmd) {
	last := len(cmd.Args) - 1
	name, args := Shell(cmd.Args[last])
	if cmd.Args[0] == name && slices.Equal(cmd.Args[1:], args) {
		cmd.SysProcAttr = &syscall.SysProcAttr{CmdLine: strings.Join(cmd.Args[:last], " ") + ` "` + cmd.Args[last] + `"`}
	}
}
