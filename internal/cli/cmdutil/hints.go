package cmdutil

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/kv"
)

// hints contains the next step for known errors.
var hints = []struct {
	is   error
	hint string
}{
	{ErrConflict, "'concord get KEY -o json' prints the current value and its mod_revision."},
	{kv.ErrKeyTooLarge, "Use a shorter key, or start the members with a larger --max-key-bytes."},
	{kv.ErrRequestTooLarge, "Split the request, or start the members with a larger --max-request-bytes."},
	{kv.ErrTooManyOps, "Split the transaction, or start the members with a larger --max-txn-ops."},
	{kv.ErrInvalidTTL, "Use a TTL of at least 1ms, for example 30s or 5m."},
	{kv.ErrTTLTooLarge, "Use a TTL of at most 9223372036s."},
	{kv.ErrCompacted, "Use a later revision. 'concord cluster reads' prints how long the history is retained."},
	{kv.ErrFutureRevision, "The output of 'concord get KEY -o json' contains the latest revision."},
	{kv.ErrLeaseNotFound, "The lease has expired or was revoked. 'concord lease ls' lists the existing leases."},
	{kv.ErrLeaseExists, "Omit --id, or use another ID."},
	{kv.ErrDuplicateKey, "A transaction can change each key only once."},
	{kv.ErrNoLeader, "'concord cluster status' shows the members that do not respond. Start them again."},
	{fs.ErrNotExist, "Check the path."},
	{syscall.ENOTDIR, "This is a file. Specify a directory."},
	{syscall.EISDIR, "This is a directory. Specify a file."},
	{kv.ErrUserNotFound, "'concord user ls' lists the users."},
	{kv.ErrUserExists, "'concord user passwd NAME' changes the password, 'concord user grant NAME ROLE' grants a role."},
	{kv.ErrRoleNotFound, "'concord role ls' lists the roles."},
	{kv.ErrRoleExists, "'concord role grant NAME' grants permissions to the role."},
	{kv.ErrRoleNotGranted, "'concord user get NAME' lists the roles of a user."},
	{kv.ErrPermissionNotGranted, "'concord role get NAME' lists the permissions of a role."},
	{kv.ErrInvalidAuthManagement, "While authentication is enabled, the user root and its role root cannot be removed. " +
		"Run 'concord auth disable' first. A permission requires a key."},
	{kv.ErrRootUserNotFound, "Run 'concord user add root' and 'concord user grant root root'."},
	{kv.ErrRootRoleNotGranted, "Run 'concord user grant root root'."},
	{
		kv.ErrInvalidAuthToken,
		"The token is unknown, revoked or expired. 'concord token ls' lists the access tokens, 'concord token create' creates one.",
	},
	{kv.ErrAuthFailed, "Check the user name and the password. 'concord user passwd NAME' changes a password."},
	{syscall.EADDRINUSE, "Another process uses this address, possibly another member. Specify another address."},
	{syscall.EADDRNOTAVAIL, "This machine does not have this address. Specify an address of this machine, or 0.0.0.0 for all addresses."},
}

const (
	// otherServerHint is the hint if the server does not use gRPC, or if it closes the connection
	// because the client does not use TLS.
	otherServerHint = "The server at this address is not a client port of Concord or etcd, or it requires TLS. Check --endpoints."
	plainServerHint = "The server at this address does not use TLS. Write http:// or no scheme in --endpoints, " +
		"and omit the flags that start with --tls."
	tlsServerHint = "The server at this address requires TLS. Specify the authority of its certificate with --tls-ca."
	http2Hint     = "The server at this address, for example a proxy, accepts only gRPC. " +
		"This command also needs HTTP/1.1: configure the proxy, or use the address of a member."
	serverNameHint = "Use a host name of the certificate in --endpoints, or specify the expected name with --tls-server-name."
)

// connectionHints maps parts of TLS, gRPC and HTTP error messages to hints for the user. The first
// matching entry is used.
var connectionHints = []struct{ text, hint string }{
	{
		"tls: certificate required",
		"The members require a client certificate. Specify it with --tls-cert and --tls-key. 'concord tls client NAME' creates one.",
	},
	{"tls: unknown certificate authority", "The members do not trust the authority of the certificate in --tls-cert. " +
		"Create a certificate with 'concord tls client NAME --dir DIR', where DIR contains the authority of the members."},
	{"tls: expired certificate", "The certificate in --tls-cert has expired. Renew it with 'concord tls client NAME --renew'."},
	{
		"tls: bad certificate",
		"The members reject the certificate in --tls-cert. It is revoked or is not a client certificate. 'concord tls client NAME' creates one.",
	},
	{"signed by unknown authority", "Specify the authority of the members' certificates with --tls-ca."},
	{"certificate has expired", "The member's certificate has expired, or the clock of this machine is wrong. " +
		"Renew the certificate with 'concord tls server NAME --renew'."},
	{"x509: certificate is valid for", serverNameHint}, {"x509: certificate is not valid for", serverNameHint},
	{"x509: cannot validate certificate for", serverNameHint},
	{"first record does not look like a TLS handshake", plainServerHint}, {"HTTP response to HTTPS client", plainServerHint},
	{`malformed HTTP response "\x15`, tlsServerHint}, {`malformed HTTP response "\x00`, http2Hint}, {": EOF", otherServerHint},
	{"server preface", otherServerHint}, {"TLS handshake", otherServerHint}, {"handshake failed", otherServerHint},
	{"frame too large", otherServerHint}, {"malformed HTTP", otherServerHint},
}

// HintFor returns the next step after an error. It returns "" if none is known or if
// the message already contains it.
func HintFor(err error) string {
	var hinted *hintedError
	if errors.As(err, &hinted) {
		return hinted.hint
	}
	var usage *usageError
	if errors.As(err, &usage) {
		return cmp.Or(usage.hint, "Run the command with --help for a description of its flags and arguments.")
	}
	if code := kv.CodeOf(err); code != kv.PermissionDenied && code != kv.Unauthenticated {
		if next := kv.NextStep(err); next != "" {
			return toSentence(next)
		}
	}
	for _, h := range hints {
		if !errors.Is(err, h.is) {
			continue
		}
		if path := h.is == fs.ErrNotExist || h.is == syscall.ENOTDIR; path && strings.Contains(err.Error(), "; ") {
			return "" // the message contains the next step
		}
		return h.hint
	}
	switch kv.CodeOf(err) {
	case kv.Unavailable:
		for _, h := range connectionHints {
			if strings.Contains(err.Error(), h.text) {
				return h.hint
			}
		}
		if errors.Is(err, kv.ErrUnavailable) && !strings.Contains(err.Error(), "no endpoint") {
			return "'concord cluster status' shows whether all members respond."
		}
		return "Check that a member is running at this address. Start one with 'concord dev', or specify another address with --endpoints."
	case kv.PermissionDenied, kv.Unauthenticated:
		return "Specify a user with this permission (--user or CONCORD_USER) or an access token (--token or CONCORD_TOKEN). " +
			"'concord can' checks permissions."
	}
	if op := (*net.OpError)(nil); errors.As(err, &op) && errors.Is(err, fs.ErrPermission) {
		return "This user cannot listen on ports below 1024. Specify a higher port."
	}
	if errors.Is(err, fs.ErrPermission) && !strings.Contains(err.Error(), "right") {
		return "Run the command as the owner of the file, or change the permissions of the file."
	}
	return ""
}

func toSentence(text string) string {
	text = strings.TrimSuffix(text, ".") + "."
	return strings.ToUpper(text[:1]) + text[1:]
}
