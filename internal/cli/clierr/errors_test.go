package clierr

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestExitCodes(t *testing.T) {
	for _, c := range []struct {
		err  error
		want int
		hint string
	}{
		{errors.New("x"), ExitError, ""},
		{Exit(9), 9, ""},
		{Usagef("x"), ExitUsage, "--help"},
		{Usage(errors.New("x"), "do this"), ExitUsage, "do this"},
		{fmt.Errorf("put: %w", ErrConflict), ExitConflict, "concord get KEY"},
		{kv.ErrKeyNotFound, ExitNotFound, ""},
		{kv.ErrLeaseExists, ExitConflict, "--id"},
		{fmt.Errorf("save: %w", fs.ErrExist), ExitConflict, ""},
		{&net.OpError{Op: "listen", Err: syscall.EADDRINUSE}, ExitConflict, "another address"},
		{&net.OpError{Op: "listen", Err: syscall.EADDRNOTAVAIL}, ExitError, "does not have this address"},
		{&net.OpError{Op: "listen", Err: syscall.EACCES}, ExitDenied, "below 1024"},
		{&fs.PathError{Op: "open", Path: "x", Err: syscall.EACCES}, ExitDenied, "owner of the file"},
		{&fs.PathError{Op: "open", Path: "x", Err: syscall.ENOTDIR}, ExitError, "Specify a directory"},
		{fmt.Errorf("x; do this: %w", fs.ErrNotExist), ExitError, ""},
		{kv.ErrUserNotFound, ExitNotFound, "concord user ls"},
		{kv.Errorf(kv.Unavailable, "x: error reading server preface: y"), ExitUnavailable, "not a client port"},
		{kv.Errorf(kv.Unavailable, "x: error reading server preface: remote error: tls: certificate required"), ExitUnavailable, "--tls-cert"},
		{kv.Errorf(kv.Unavailable, "x: authentication handshake failed: tls: x509: certificate signed by unknown authority"), ExitUnavailable, "--tls-ca"},
		{kv.Errorf(kv.Unavailable, "x: authentication handshake failed: tls: x509: certificate is valid for a, not b"), ExitUnavailable, "--tls-server-name"},
		{kv.Errorf(kv.Unavailable, "x: error reading server preface: read tcp: use of closed network connection"),
			ExitUnavailable, "does not respond"},
		{kv.Errorf(kv.Unavailable, "x: authentication handshake failed: context deadline exceeded"), ExitUnavailable, "does not respond"},
		{kv.ErrAuthFailed, ExitDenied, "password"},
		{kv.ErrNotLeader, ExitConflict, ""},
		{kv.ErrNoLeader, ExitUnavailable, "concord cluster status"},
		{kv.ErrTimeout, ExitUnavailable, "concord cluster status"},
		{kv.Errorf(kv.Unavailable, `no endpoint can be reached: malformed HTTP response "\x00\x00\x06\x04"`), ExitUnavailable, "accepts only gRPC"},
		{kv.Errorf(kv.Unavailable, `no endpoint can be reached: malformed HTTP response "\x15\x03\x01"`), ExitUnavailable, "requires TLS"},
		{kv.ErrOverloaded, ExitUnavailable, ""},
		{context.DeadlineExceeded, ExitUnavailable, "concord dev"},
		{context.Canceled, ExitError, ""},
		{kv.Errorf(kv.PermissionDenied, "x"), ExitDenied, "--token"},
		{kv.Errorf(kv.Unauthenticated, "x"), ExitDenied, "--token"},
		{kv.ErrEmptyKey, ExitUsage, ""},
		{kv.ErrKeyTooLarge, ExitUsage, "--max-key-bytes"},
		{kv.ErrCorrupt, ExitError, ""},
		{&kv.CompactedError{Compacted: 3}, ExitError, "later revision"},
		{fmt.Errorf("open: %w", fs.ErrNotExist), ExitError, "path"},
		{WithHint(errors.New("x"), "do that"), ExitError, "do that"},
	} {
		if got := ExitCode(c.err); got != c.want {
			t.Errorf("error %q: exit code %d, want %d", c.err, got, c.want)
		}
		hint := HintFor(c.err)
		if c.hint == "" && hint != "" {
			t.Errorf("error %q: hint %q, want none", c.err, hint)
		}
		if !strings.Contains(hint, c.hint) {
			t.Errorf("error %q: hint %q, want a hint with %q", c.err, hint, c.hint)
		}
	}
}

func TestErrorText(t *testing.T) {
	for want, err := range map[string]error{
		"key of 9 bytes; the limit is 8": kv.Errorf(kv.InvalidArgument, "key of 9 bytes; the limit is 8: %w", kv.ErrKeyTooLarge),
		"lease 7: lease not found":       fmt.Errorf("lease 7: %w", kv.ErrLeaseNotFound),
		"key is too large":               kv.ErrKeyTooLarge,
		"yaml: line 1: x":                errors.New("yaml:\n  line 1: x"),
	} {
		if got := errorText(err); got != want {
			t.Errorf("error %q: text %q, want %q", err, got, want)
		}
	}
}

func TestInterruptedCommand(t *testing.T) {
	var out strings.Builder
	Report(&out, fmt.Errorf("wait: %w", context.Canceled))
	if out.String() != "concord: wait: interrupted by a signal\n" {
		t.Errorf("got %q", out.String())
	}
}
