package clierr

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// hints contains the next step for errors of this program and of the operating system. The error table of
// package wire contains the next step for errors of the store.
var hints = []struct {
	is   error
	hint string
}{
	{ErrConflict, "'concord get KEY -o json' prints the current value and its mod_revision."},
	{fs.ErrNotExist, "Check the path."},
	{syscall.ENOTDIR, "This is a file. Specify a directory."},
	{syscall.EISDIR, "This is a directory. Specify a file."},
	{syscall.EADDRINUSE, "Another process uses this address, possibly another member. Specify another address."},
	{syscall.EADDRNOTAVAIL, "This machine does not have this address. Specify an address of this machine, or 0.0.0.0 for all addresses."},
}

const (
	// otherServerHint is the hint if the server does not use gRPC, or if it closes the connection
	// because the client does not use TLS.
	otherServerHint = "The server at this address is not a client port of Concord or etcd, or it requires TLS. Check --endpoints. " +
		"For a cluster of 'concord init --start', run 'concord login', or use sudo on a member."
	plainServerHint = "The server at this address does not use TLS. Write http:// or no scheme in --endpoints, " +
		"and omit the flags that start with --tls."
	tlsServerHint = "The server at this address requires TLS. Specify the authority of its certificate with --tls-ca."
	http2Hint     = "The server at this address, for example a proxy, accepts only gRPC. " +
		"This command also needs HTTP/1.1: configure the proxy, or use the address of a member."
	serverNameHint = "Use a host name of the certificate in --endpoints, or specify the expected name with --tls-server-name."
	noMemberHint   = "Check that a member is running at this address. Start one with 'concord dev', " +
		"or specify another address with --endpoints."
	noResponseHint = "The member has not responded in time, possibly because the cluster has no leader. " +
		"'concord cluster status' shows whether all members respond."
	silentServerHint = "The server at this address accepts connections, but does not respond. It may be suspended or overloaded, " +
		"or not be a member. 'concord cluster status' shows whether all members respond."
	startingHint    = "The member runs, but is not ready. Start the other members; its log shows for what it waits."
	credentialsHint = "Specify a user with this permission (--user or CONCORD_USER) or an access token (--token or CONCORD_TOKEN). " +
		"'concord can' checks permissions."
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
	{"use of closed network connection", silentServerHint}, {"handshake failed: context deadline exceeded", silentServerHint},
	{"server preface", otherServerHint}, {"TLS handshake", otherServerHint}, {"handshake failed", otherServerHint},
	{"frame too large", otherServerHint}, {"malformed HTTP", otherServerHint},
	{"does not serve requests yet", startingHint}, {": the timeout of the client", noResponseHint}, {": timeout", noResponseHint},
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
	// An error can wrap the reason for a denial, such as an unknown user. The user then needs other credentials.
	if advice, cause := wire.CommandAdvice(err); cause != nil && kv.CodeOf(err) != kv.PermissionDenied {
		return toSentence(advice)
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
		return noMemberHint
	case kv.PermissionDenied, kv.Unauthenticated:
		return credentialsHint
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
