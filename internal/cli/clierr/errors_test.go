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

	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/input/usererr"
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
		{usererr.Usagef("x"), ExitUsage, "--help"},
		{usererr.Usage(errors.New("x"), "do this"), ExitUsage, "do this"},
		{fmt.Errorf("put: %w", ErrConflict), ExitConflict, "concord get KEY"},
		{kv.ErrKeyNotFound, ExitNotFound, ""},
		{kv.ErrLeaseExists, ExitConflict, "--id"},
		{fmt.Errorf("save: %w", fs.ErrExist), ExitConflict, ""},
		{&net.OpError{Op: "listen", Err: syscall.EADDRINUSE}, ExitConflict, "another address"},
		{&net.OpError{Op: "listen", Err: syscall.EADDRNOTAVAIL}, ExitError, "does not have this address"},
		{&net.OpError{Op: "listen", Err: syscall.EACCES}, ExitDenied, "below 1024"},
		{&fs.PathError{Op: "open", Path: "x", Err: syscall.EACCES}, ExitDenied, "owner of the file"},
		{&fs.PathError{Op: "open", Path: "x", Err: syscall.ENOTDIR}, ExitError, "Specify a directory"},
		{kv.WithNextStep(fs.ErrNotExist, "do this"), ExitError, "Do this."},
		{failure(client.ErrUnreachable, client.ErrNoTLS), ExitUnavailable, "does not use TLS"},
		{ProfileError("a b", failure(client.ErrUnreachable, client.ErrNoTLS)), ExitUnavailable, "--profile 'a b' --endpoints"},
		{ProfileError("p", failure(client.ErrUnreachable, client.ErrStarting)), ExitUnavailable, "is not ready"},
		{ProfileError("p", failure(client.ErrUnreachable, client.ErrOtherCluster)), ExitUnavailable, "restored from a backup"},
		{ProfileError("p", kv.ErrInvalidAuthToken), ExitDenied, "with a new code"},
		{kv.Errorf(kv.InvalidArgument, "%w", secret.ErrTooShort), ExitUsage, "'concord secret'"},
		{&fs.PathError{Op: "open", Path: "wright/x", Err: syscall.EACCES}, ExitDenied, "owner of the file"},
		{&fs.PathError{Op: "open", Path: "a; b", Err: syscall.ENOENT}, ExitError, "Check the path"},
		{kv.ErrUserNotFound, ExitNotFound, "concord user ls"},
		{failure(client.ErrOtherProtocol), ExitUnavailable, "not a client port"},
		{failure(client.ErrClientCertRequired), ExitUnavailable, "--tls-cert"},
		{failure(client.ErrServerCertUntrusted), ExitUnavailable, "--tls-ca"},
		{failure(client.ErrServerCertExpired), ExitUnavailable, "replace the authority"},
		{failure(client.ErrServerCertName), ExitUnavailable, "--tls-server-name"},
		{failure(client.ErrNoHandshake), ExitUnavailable, "does not respond"},
		{kv.ErrAuthFailed, ExitDenied, "password"},
		{kv.ErrNotLeader, ExitConflict, ""},
		{kv.ErrNoLeader, ExitUnavailable, "concord cluster status"},
		{kv.ErrTimeout, ExitUnavailable, "concord cluster status"},
		{failure(client.ErrOnlyHTTP2), ExitUnavailable, "accepts only gRPC"},
		{failure(client.ErrTLSRequired), ExitUnavailable, "requires TLS"},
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
		{usererr.WithHint(errors.New("x"), "do that"), ExitError, "do that"},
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

func failure(reasons ...error) error {
	return &kv.Error{Code: kv.Unavailable, Message: "x", Err: errors.Join(reasons...)}
}

func TestCommandsAreAddedToErrorsOfMembers(t *testing.T) {
	for want, err := range map[string]error{
		"'concord role ls'": kv.ErrRoleNotFound, "'concord cluster members'": kv.ErrMemberNotFound,
		"'concord cluster history --enable'": kv.ErrHistoryDisabled,
	} {
		body, _ := wire.ErrorOf(err)
		for way, got := range map[string]error{"local": err, "HTTP": body.Err(), "gRPC": wire.FromStatus(status.Convert(wire.ToStatus(err)))} {
			if next, hint := kv.NextStep(got), HintFor(got); strings.Contains(next, "concord") || !strings.Contains(hint, want) {
				t.Errorf("%v, %s: next step %q and hint %q, want %s only in the hint", err, way, next, hint, want)
			}
		}
	}
}
