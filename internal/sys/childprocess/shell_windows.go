package childprocess

import (
	"os/exec"
	"slices"
	"strings"
	"syscall"
)

// Shell returns the program and the arguments with which [Run] runs command in the shell of the
// system.
func Shell(command string) (name string, args []string) { return "cmd", []string{"/s", "/c", command} }

// quoteForShell makes a command from [Shell] reach cmd.exe unchanged. Package exec would escape
// quotes with backslashes, which cmd.exe does not understand.
func quoteForShell(cmd *exec.Cmd) {
	last := len(cmd.Args) - 1
	name, args := Shell(cmd.Args[last])
	if cmd.Args[0] == name && slices.Equal(cmd.Args[1:], args) {
		// 'cmd.exe /s' removes the outer pair of quotes.
		cmd.SysProcAttr = &syscall.SysProcAttr{CmdLine: strings.Join(cmd.Args[:last], " ") + ` "` + cmd.Args[last] + `"`}
	}
}
