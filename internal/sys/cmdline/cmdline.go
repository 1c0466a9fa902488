// Package cmdline removes credentials from the command line of this process, so that they appear
// neither on HTTP pages nor in the process list.
package cmdline

import (
	"os"
	"runtime"
	"slices"
	"strings"
	"unsafe"

	"github.com/concord-kv/concord/kv"
)

// Redact returns a copy of args in which *** replaces each credential.
func Redact(args []string) []string {
	shown := slices.Clone(args)
	for i, arg := range args {
		if from, to := findSecret(args, i); from < to {
			shown[i] = arg[:from] + "***" + arg[to:]
		}
	}
	return shown
}

// Hide keeps credentials on the command line from showing in ps(1) on Unix. It overwrites them with
// asterisks in the original argument strings, and gives os.Args intact copies. Call Hide before
// other code saves or replaces an element of os.Args.
func Hide() {
	if runtime.GOOS == "windows" { // os.Args is a copy there
		return
	}
	listed := os.Args
	os.Args = slices.Clone(listed)
	for i, arg := range listed {
		if from, to := findSecret(os.Args, i); from < to {
			os.Args[i] = strings.Clone(arg)
			copy(unsafe.Slice(unsafe.StringData(arg), len(arg))[from:], strings.Repeat("*", to-from))
		}
	}
}

// findSecret returns the part of args[i] that contains credentials. It is empty if there are none.
func findSecret(args []string, i int) (from, to int) {
	arg := args[i]
	switch name, value, _ := strings.Cut(arg, "="); {
	case i == 0:
		return 0, 0
	case isSecretFlag(name):
		return len(arg) - len(value), len(arg)
	case isSecretFlag(args[i-1]), hasToken(arg):
		return 0, len(arg)
	}
	if _, rest, isURL := strings.Cut(arg, "://"); isURL && strings.Contains(rest, "@") {
		return len(arg) - len(rest), strings.LastIndex(arg, "@")
	}
	return 0, 0
}

// hasToken reports whether arg contains an access token, a join token or a login code.
func hasToken(arg string) bool {
	for word := range strings.FieldsFuncSeq(arg, func(r rune) bool { return strings.ContainsRune("/=,. ", r) }) {
		if at := strings.Index(word, kv.TokenPrefix); at >= 0 && len(word)-at >= kv.SecretLength {
			return true
		}
	}
	return false
}

// isSecretFlag reports whether arg is the name of a flag with a secret value. The path of a file
// with a secret is not secret.
func isSecretFlag(arg string) bool {
	flag := strings.TrimLeft(arg, "-")
	if flag == arg || strings.Contains(flag, "=") {
		return false
	}
	if strings.HasPrefix(flag, "no-") || strings.HasSuffix(flag, "-file") || strings.HasSuffix(flag, "-ttl") {
		return false
	}
	return strings.Contains(flag, "secret") || strings.Contains(flag, "password") || strings.Contains(flag, "token")
}
