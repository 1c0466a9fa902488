package clierr

import (
	"io/fs"
	"syscall"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
)

// A hint is advice that is printed after a matching error.
type hint struct {
	// The hint applies to an error that matches the field "is" according to [errors.Is], and whose
	// code equals the field "code". A field with the zero value is not checked.
	is   error
	code kv.Code
	text string
	// profile is an alternative hint text for users who connect with a saved profile. The normal
	// text may recommend flags that would disable their profile. The word PROFILE is replaced by
	// the profile's name.
	profile string
	// If the field "always" is true, the hint is printed even if the error already contains advice.
	always bool
}

const (
	statusHint     = "'concord cluster status' shows whether all members respond."
	startingHint   = "The member runs, but is not ready. Start the other members; its log shows for what it waits."
	noResponseHint = "The member has not responded in time, possibly because the cluster has no leader. " + statusHint
	noMemberHint   = "Check that a member is running at this address. Start one with 'concord dev', " +
		"or specify another address with --endpoints."
	noMemberProfileHint = "Check that the members are running. If their addresses have changed, run " +
		"'concord login --refresh --profile PROFILE --endpoints ADDRESS'."
	credentialsHint = "Specify a user with this permission (--user or CONCORD_USER) or an access token (--token or CONCORD_TOKEN). " +
		"'concord can' checks permissions."
	loginHint              = "For a cluster of 'concord init --start', run 'concord login', or use sudo on a member."
	permissionHint         = "Use a token or a user with this permission. 'concord can' checks permissions."
	credentialsProfileHint = "'concord can' checks the permissions of the profile. For other credentials, add --profile PROFILE " +
		"and --token-file FILE or --user NAME, or save another profile with 'concord login'."
)

// hints lists the hints in the order of their priority: the first one that matches an error is
// used.
var hints = []hint{
	// Keep these entries first. A PermissionDenied error can wrap a cause that has its own hint,
	// such as an unknown user. Whatever the cause is, the right advice is to use other credentials.
	{is: kv.ErrPermissionDenied, code: kv.PermissionDenied, text: permissionHint, profile: credentialsProfileHint},
	{code: kv.PermissionDenied, text: credentialsHint, profile: credentialsProfileHint},

	// Errors of the store.
	{is: kv.ErrNoLeader, text: "'concord cluster status' shows the members that do not respond, and the next step."},
	{is: kv.ErrNotMoved, text: "'concord cluster status' shows the health of the members."},
	{is: kv.ErrQuotaExceeded, text: "Delete keys with this prefix, or raise its limit with 'concord quota set'."},
	{is: kv.ErrQuotaNotFound, text: "'concord quota ls' lists the prefixes with a quota."},
	{is: kv.ErrSchemaNotFound, text: "'concord schema ls' lists the prefixes with a schema."},
	{is: kv.ErrSchemaViolation, text: "'concord schema get PREFIX' prints the rules. An administrator can add --override-schema."},
	{is: kv.ErrKeyTooLarge, text: "Use a shorter key, or start the members with a larger --max-key-bytes."},
	{is: kv.ErrRequestTooLarge, text: "Split the request, or start the members with a larger --max-request-bytes."},
	{is: kv.ErrCompacted, text: "Use a later revision. 'concord cluster retention' prints how long old revisions are retained."},
	{is: kv.ErrFutureRevision, text: "The output of 'concord get KEY -o json' contains the latest revision."},
	{is: kv.ErrLeaseNotFound, text: "The lease has expired or was revoked. 'concord lease ls' lists the existing leases."},
	{is: kv.ErrTooManyWatches, text: "An administrator can raise the limit of a token with 'concord token set NAME --watches N'."},
	{is: kv.ErrTooManyLeases, text: "Revoke unused leases. An administrator can raise the limit with 'concord token set NAME --leases N'."},
	{is: kv.ErrTokenSuspended, text: "An administrator can end the suspension with 'concord token resume NAME'."},
	{is: kv.ErrLeaseExists, text: "Omit --id, or use another ID."},
	{is: kv.ErrMemberNotFound, text: "'concord cluster members' lists the members."},
	{is: kv.ErrMemberExists, text: "'concord cluster members' lists the addresses of all members."},
	{is: kv.ErrNotLearner, text: "'concord cluster members' shows which members are learners."},
	{is: kv.ErrLearnerNotReady, text: "Retry when 'concord cluster status' shows no lag for this member."},
	{
		is:   kv.ErrUnhealthyCluster,
		text: "'concord cluster status' shows the health of the members; if another change is in progress, retry later.",
	},
	{
		is: kv.ErrInvalidAuthToken,
		text: "The token is unknown, revoked or expired. 'concord token ls' lists the access tokens, " +
			"'concord token create' creates one.",
		profile: "The token was revoked or has expired. Run 'concord login' with a new code of 'concord token create --login'. " +
			"If you have logged in with a browser, run 'concord login --sso'.",
	},
	{is: kv.ErrLoginRefused, text: "An administrator finds the cause with 'concord issuer rule ls' or 'concord can - read KEY < JWT-FILE'."},
	{is: kv.ErrAuthFailed, text: "Check the user name and the password. 'concord user passwd NAME' changes a password."},
	{is: kv.ErrRootUserNotFound, text: "Run 'concord user add root' and 'concord user grant root root'."},
	{is: kv.ErrRootRoleNotGranted, text: "Run 'concord user grant root root'."},
	{is: kv.ErrUserExists, text: "'concord user passwd NAME' changes the password, 'concord user grant NAME ROLE' grants a role."},
	{is: kv.ErrUserNotFound, text: "'concord user ls' lists the users."},
	{is: kv.ErrRoleExists, text: "'concord role grant NAME' grants permissions to the role."},
	{is: kv.ErrRoleNotFound, text: "'concord role ls' lists the roles."},
	{is: kv.ErrRoleNotGranted, text: "'concord user get NAME' lists the roles of a user."},
	{is: kv.ErrPermissionNotGranted, text: "'concord role get NAME' lists the permissions of a role."},
	{
		is: kv.ErrInvalidAuthManagement,
		text: "While authentication is enabled, the user root and its role root cannot be removed. " +
			"Run 'concord auth disable' first. A permission requires a key.",
	},
	{is: kv.ErrTokenExists, text: "Choose another name; 'concord token ls' lists the existing ones."},
	{is: kv.ErrTokenNotFound, text: "'concord token ls' lists the access tokens."},
	{is: kv.ErrHistoryDisabled, text: "'concord cluster history --enable' starts to record changes; earlier changes cannot be shown."},
	{is: kv.ErrLevelTooLow, text: "Upgrade all members, and then run 'concord cluster level --raise'."},
	{
		is: kv.ErrHistoryGap,
		text: "If the output names another member, repeat the command with its address in --endpoints. " +
			"Otherwise use a later time or revision, or a backup; 'concord cluster history' shows what the history contains.",
	},
	{is: ErrConflict, text: "'concord get KEY -o json' prints the current value and its mod_revision."},

	// Hints for a member that cannot start, and for a missing or invalid client profile.
	{is: secret.ErrTooShort, text: "'concord secret' generates a good one."},
	{is: member.ErrNoSecret, text: "Create a secret with 'concord secret'."},
	{is: member.ErrNoPeers, code: kv.DataLoss, text: "Run 'concord backup restore FILE --data-dir NEW-DIRECTORY', " +
		"or recover what is readable with 'concord cluster recover DIRECTORY'."},
	{is: member.ErrNoPeers, text: "'concord backup restore' creates a data directory from a backup."},
	{is: profile.ErrNotFound, always: true, text: "'concord profile ls' lists the profiles, and 'concord login' creates one."},
	{is: profile.ErrInvalid, always: true, text: "'concord login' creates a new one."},

	// Errors of the operating system.
	{is: fs.ErrNotExist, text: "Check the path."},
	{is: syscall.ENOTDIR, text: "This is a file. Specify a directory."},
	{is: syscall.EISDIR, text: "This is a directory. Specify a file."},
	{is: syscall.EADDRINUSE, text: "Another process uses this address, possibly another member. Specify another address."},
	{is: syscall.EADDRNOTAVAIL, text: "This machine does not have this address. " +
		"Specify an address of this machine, or 0.0.0.0 for all addresses."},

	// Connection errors. Each endpoint can fail for a different reason, so the most specific
	// reasons are listed first.
	{
		is: client.ErrOtherCluster, text: noMemberHint,
		profile: "If the cluster was restored from a backup, run 'concord login --refresh --profile PROFILE'.",
	},
	{is: client.ErrClientCertRequired, text: "The members require a client certificate. Specify it with --tls-cert and --tls-key. " +
		"'concord tls client NAME' creates one."},
	{is: client.ErrClientCertUntrusted, text: "The members do not trust the authority of the certificate in --tls-cert. " +
		"Create a certificate with 'concord tls client NAME --dir DIR', where DIR contains the authority of the members."},
	{is: client.ErrClientCertExpired, text: "The certificate in --tls-cert has expired. Renew it with 'concord tls client NAME --renew'."},
	{is: client.ErrClientCertRejected, text: "The members reject the certificate in --tls-cert. " +
		"It is revoked or is not a client certificate. 'concord tls client NAME' creates one."},
	{
		is: client.ErrServerCertUntrusted, text: "Specify the authority of the members' certificates with --tls-ca. " +
			"At a name of its --tls-public-cert, a member presents that certificate instead.",
		profile: "Another cluster has this address, or the authority was replaced. Run 'concord login' with a new code, " +
			"or 'concord login --refresh --profile PROFILE --tls-ca FILE' with the new ca.pem.",
	},
	{
		is: client.ErrServerCertExpired,
		text: "The member's certificate or its authority has expired, or the clock of this machine is wrong. " +
			"Renew a certificate of --tls-cert with 'concord tls server NAME --renew'. " +
			"If the member has --tls-authority, its log says how to replace the authority.",
		profile: "Check the clocks of this machine and of the members. If they are correct, the certificate " +
			"or its authority has expired, and must be replaced.",
	},
	{is: client.ErrServerCertName, text: "Use a host name of the certificate in --endpoints, " +
		"or specify the expected name with --tls-server-name."},
	{is: client.ErrNoTLS, text: "The server at this address does not use TLS. Write http:// or no scheme in --endpoints, " +
		"and omit the flags that start with --tls."},
	{is: client.ErrTLSRequired, text: "The server at this address requires TLS. Specify the authority of its certificate with --tls-ca. " +
		loginHint},
	{is: client.ErrOnlyHTTP2, text: "The server at this address, for example a proxy, accepts only gRPC. " +
		"This command also needs HTTP/1.1: configure the proxy, or use the address of a member."},
	{is: client.ErrNoHandshake, text: "The server at this address accepts connections, but does not respond. " +
		"It may be suspended or overloaded, or not be a member. " + statusHint},
	{is: client.ErrOtherProtocol, text: "The server at this address is not a client port of Concord or etcd, requires TLS, " +
		"or has too many connections. " +
		"Check --endpoints. " + loginHint},
	{is: client.ErrNoLogin, text: "Check the JWT source, and try again. 'concord doctor' shows whether the members reach the issuer."},
	{is: client.ErrStarting, text: startingHint, profile: startingHint},
	{is: client.ErrNoResponse, text: noResponseHint, profile: noResponseHint},
	{is: client.ErrUnreachable, text: noMemberHint, profile: noMemberProfileHint},

	// General hints for all remaining errors with a certain error code.
	{is: kv.ErrUnavailable, code: kv.Unavailable, text: statusHint},
	{code: kv.Unavailable, text: noMemberHint, profile: noMemberProfileHint},
	{code: kv.Unauthenticated, text: credentialsHint, profile: "The credential may have expired, been revoked, or be newer than a " +
		"restored backup. Save another with 'concord login'. On a member's machine, stop the member, and run 'concord join' with a new token."},
	{is: fs.ErrPermission, text: "Run the command as the owner of the file, or change the permissions of the file."},
}
