package wire

import (
	"net/http"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/layout/requestid"
	"github.com/concord-kv/concord/kv"
)

// ErrConditionFailed is the error of an HTTP request whose conditions do not match the current
// state.
var ErrConditionFailed = &kv.Error{Code: kv.FailedPrecondition, Message: "the condition is false"}

// ErrUnsupportedMedia is the error of an HTTP request whose body has an unsupported type or content
// coding.
var ErrUnsupportedMedia = &kv.Error{Code: kv.InvalidArgument, Message: "the format of the request body is not supported"}

// ErrOtherCluster means that an HTTP request contains the ID of another cluster. The ID can be in a
// header, or in the event ID at which a stream resumes.
var ErrOtherCluster = &kv.Error{Code: kv.FailedPrecondition, Message: "the request is for another cluster"}

// ErrRequestIDReused is the error of an HTTP request whose request ID was already used for
// different operations.
var ErrRequestIDReused = requestid.ErrReused

// errorTable has one row for each error variable of package kv. It is searched from the top with
// errors.Is, so the row of an error must be above the rows of the errors that it wraps. Clients
// depend on the reasons and statuses: never change them.
var errorTable = []errorRow{
	// Outcome and availability.
	{err: kv.ErrLeaderChanged, reason: "LEADER_CHANGED", grpc: etcd(rpctypes.ErrGRPCLeaderChanged)},
	{
		err: kv.ErrTimeout, reason: "TIMEOUT",
		grpc: etcd(rpctypes.ErrGRPCTimeout, rpctypes.ErrGRPCTimeoutDueToLeaderFail, rpctypes.ErrGRPCTimeoutWaitAppliedIndex),
	},
	{err: kv.ErrRequestTooOld, reason: "REQUEST_TOO_OLD", grpc: like(ownStatus(kv.ErrRequestTooOld))},
	{err: kv.ErrUnavailable, reason: "OUTCOME_UNKNOWN", grpc: etcd(rpctypes.ErrGRPCTimeoutDueToConnectionLost)},
	{
		err: kv.ErrNoLeader, reason: "NO_LEADER", grpc: etcd(rpctypes.ErrGRPCNoLeader),
		advice: "retry; if the error remains, follow the advice in the status of the cluster",
	},
	{err: kv.ErrClosed, reason: "CLOSED", grpc: etcd(rpctypes.ErrGRPCStopped)},
	{
		err: kv.ErrNotMoved, reason: "NOT_MOVED", grpc: like(rpctypes.ErrGRPCTimeout),
		advice: "check the health of the members",
	},

	// Limits and damaged data.
	{err: kv.ErrTooManyClients, reason: "TOO_MANY_CLIENTS", grpc: like(rpctypes.ErrGRPCRequestTooManyRequests)},
	{err: kv.ErrTooManyUploads, reason: "TOO_MANY_UPLOADS", grpc: like(rpctypes.ErrGRPCRequestTooManyRequests)},
	{err: kv.ErrOverloaded, reason: "OVERLOADED", grpc: etcd(rpctypes.ErrGRPCRequestTooManyRequests)},
	{
		err: kv.ErrNoMemory, reason: "NO_MEMORY", grpc: like(rpctypes.ErrGRPCNoSpace),
	},
	{
		err: kv.ErrQuotaExceeded, reason: "QUOTA_EXCEEDED", http: http.StatusConflict, // clients would repeat a request after 429
		advice: "delete keys with this prefix, or raise its quota",
	},
	{err: kv.ErrNoSpace, reason: "NO_SPACE", grpc: etcd(rpctypes.ErrGRPCNoSpace)},
	{
		err: kv.ErrRateLimited, reason: "RATE_LIMITED", grpc: like(rpctypes.ErrGRPCRequestTooManyRequests),
	},
	{err: kv.ErrTooManyStreams, reason: "TOO_MANY_STREAMS", grpc: like(rpctypes.ErrGRPCRequestTooManyRequests)},
	{
		err: kv.ErrTooManyWatches, reason: "TOO_MANY_WATCHES", grpc: like(rpctypes.ErrGRPCRequestTooManyRequests),
		advice: "close unused watches, or ask an administrator to raise the limit",
	},
	{
		err: kv.ErrTooManyLogins, reason: "TOO_MANY_LOGINS", grpc: like(rpctypes.ErrGRPCRequestTooManyRequests),
	},
	{err: kv.ErrSlowReader, reason: "SLOW_READER", grpc: like(ownStatus(kv.ErrSlowReader))},
	{err: kv.ErrDataMismatch, reason: "DIVERGENT", grpc: like(rpctypes.ErrGRPCCorrupt)},
	{err: kv.ErrCorrupt, reason: "CORRUPT", grpc: etcd(rpctypes.ErrGRPCCorrupt)},

	// Keys and leases.
	{
		err: kv.ErrEmptyKey, reason: "EMPTY_KEY", grpc: etcd(rpctypes.ErrGRPCEmptyKey),
		httpAdvice: "write the key after /v1/keys/, or in the parameter key",
	},
	{
		err: kv.ErrKeyTooLarge, reason: "KEY_TOO_LARGE", grpc: like(rpctypes.ErrGRPCRequestTooLarge),
		httpAdvice: "use a shorter key",
	},
	{
		err: kv.ErrRequestTooLarge, reason: "REQUEST_TOO_LARGE",
		grpc: etcd(rpctypes.ErrGRPCRequestTooLarge), http: http.StatusRequestEntityTooLarge,
		httpAdvice: "send less data in one request; the setting max-request-bytes of the members limits values and transactions",
	},
	{
		err: kv.ErrTooManyOps, reason: "TOO_MANY_OPS", grpc: etcd(rpctypes.ErrGRPCTooManyOps),
		advice: "split the transaction, or start the members with a larger --max-txn-ops",
	},
	{
		err: kv.ErrDuplicateKey, reason: "DUPLICATE_KEY", grpc: etcd(rpctypes.ErrGRPCDuplicateKey),
		advice: "a transaction can change each key only once",
	},
	{
		err: kv.ErrKeyNotFound, reason: "KEY_NOT_FOUND", grpc: etcd(rpctypes.ErrGRPCKeyNotFound),
		httpAdvice: "check the key; GET /v1/keys?prefix=P lists the keys that start with P",
	},
	{err: kv.ErrValueProvided, reason: "VALUE_PROVIDED", grpc: etcd(rpctypes.ErrGRPCValueProvided)},
	{err: kv.ErrLeaseProvided, reason: "LEASE_PROVIDED", grpc: etcd(rpctypes.ErrGRPCLeaseProvided)},
	{err: kv.ErrInvalidSort, reason: "INVALID_SORT", grpc: etcd(rpctypes.ErrGRPCInvalidSortOption)},
	{
		err: kv.ErrInvalidTTL, reason: "INVALID_TTL", grpc: like(ownStatus(kv.ErrInvalidTTL)),
		advice: "use a TTL of at least 1ms, for example 30s or 5m",
	},
	{
		err: kv.ErrTTLTooLarge, reason: "TTL_TOO_LARGE", grpc: etcd(rpctypes.ErrGRPCLeaseTTLTooLarge),
		advice: "use a TTL of at most 9000000000s", // the limit of etcd's API, which is the lowest
	},
	{
		err: kv.ErrCompacted, reason: "COMPACTED", grpc: etcd(rpctypes.ErrGRPCCompacted),
		httpAdvice: "read the current state, and continue from the revision in the response",
	},
	{
		err: kv.ErrFutureRevision, reason: "FUTURE_REVISION", grpc: etcd(rpctypes.ErrGRPCFutureRev),
		httpAdvice: "use a revision from a response of this cluster",
	},
	{
		err: kv.ErrLeaseNotFound, reason: "LEASE_NOT_FOUND", grpc: etcd(rpctypes.ErrGRPCLeaseNotFound),
		httpAdvice: "create a lease with POST /v1/leases, or set the parameter ttl",
	},
	{
		err: kv.ErrLeaseExists, reason: "LEASE_EXISTS", grpc: etcd(rpctypes.ErrGRPCLeaseExist),
	},

	// Members.
	{
		err: kv.ErrMemberNotFound, reason: "MEMBER_NOT_FOUND", grpc: etcd(rpctypes.ErrGRPCMemberNotFound, rpctypes.ErrGRPCBadLeaderTransferee),
		advice: "check the name or ID in the list of members",
	},
	{
		err: kv.ErrMemberExists, reason: "MEMBER_EXISTS", grpc: etcd(rpctypes.ErrGRPCMemberExist, rpctypes.ErrGRPCPeerURLExist),
		advice: "check the addresses in the list of members",
	},
	{err: kv.ErrNotLeader, reason: "NOT_LEADER", grpc: etcd(rpctypes.ErrGRPCNotLeader)},
	{
		err: kv.ErrNotLearner, reason: "NOT_LEARNER", grpc: etcd(rpctypes.ErrGRPCMemberNotLearner),
		advice: "check in the list of members which ones are learners",
	},
	{
		err: kv.ErrLearnerNotReady, reason: "LEARNER_NOT_READY", grpc: etcd(rpctypes.ErrGRPCLearnerNotReady),
		advice: "retry when this member has no lag",
	},
	{
		err: kv.ErrUnhealthyCluster, reason: "UNHEALTHY_CLUSTER",
		grpc:   etcd(rpctypes.ErrGRPCUnhealthy, rpctypes.ErrGRPCMemberNotEnoughStarted),
		advice: "check the health of the members; if another change is in progress, retry later",
	},
	{err: kv.ErrUnsupported, reason: "UNSUPPORTED", grpc: etcd(rpctypes.ErrGRPCNotCapable)},

	// Users and roles.
	{
		err: kv.ErrPermissionDenied, reason: "PERMISSION_DENIED", grpc: etcd(rpctypes.ErrGRPCPermissionDenied),
		httpAdvice: "use a user or an access token with this right or the role root",
	},
	{
		err: kv.ErrUserEmpty, reason: "USER_EMPTY", grpc: etcd(rpctypes.ErrGRPCUserEmpty),
		httpAdvice: "log in, or send an access token in the header Authorization",
	},
	{
		err: kv.ErrInvalidAuthToken, reason: "INVALID_AUTH_TOKEN", grpc: etcd(rpctypes.ErrGRPCInvalidAuthToken),
		httpAdvice: "log in again, or use another access token: this one is unknown, revoked or expired",
	},
	{err: kv.ErrAuthOldRevision, reason: "AUTH_OLD_REVISION", grpc: etcd(rpctypes.ErrGRPCAuthOldRevision)},
	{
		err: kv.ErrLoginRefused, reason: "LOGIN_REFUSED", grpc: like(rpctypes.ErrGRPCAuthFailed), sendMessage: true,
		advice: "ask an administrator to compare the claims with the issuers and rules of the cluster",
	},
	{err: kv.ErrNoPasswordUser, reason: "NO_PASSWORD_USER", grpc: like(rpctypes.ErrGRPCAuthFailed), sendMessage: true},
	{
		err: kv.ErrAuthFailed, reason: "AUTH_FAILED", grpc: etcd(rpctypes.ErrGRPCAuthFailed),
		advice: "check the user name and the password",
	},
	{err: kv.ErrAuthNotEnabled, reason: "AUTH_NOT_ENABLED", grpc: etcd(rpctypes.ErrGRPCAuthNotEnabled)},
	{
		err: kv.ErrRootUserNotFound, reason: "ROOT_USER_NOT_FOUND", grpc: etcd(rpctypes.ErrGRPCRootUserNotExist),
		advice: "add the user root, and grant it the role root",
	},
	{
		err: kv.ErrRootRoleNotGranted, reason: "ROOT_ROLE_NOT_GRANTED", grpc: etcd(rpctypes.ErrGRPCRootRoleNotExist),
		advice: "grant the role root to the user root",
	},
	{
		err: kv.ErrUserExists, reason: "USER_EXISTS", grpc: etcd(rpctypes.ErrGRPCUserAlreadyExist),
		advice: "choose another name, or change the existing user",
	},
	{
		err: kv.ErrUserNotFound, reason: "USER_NOT_FOUND", grpc: etcd(rpctypes.ErrGRPCUserNotFound),
		advice: "check the name in the list of users",
	},
	{err: kv.ErrRoleEmpty, reason: "ROLE_EMPTY", grpc: etcd(rpctypes.ErrGRPCRoleEmpty)},
	{
		err: kv.ErrRoleExists, reason: "ROLE_EXISTS", grpc: etcd(rpctypes.ErrGRPCRoleAlreadyExist),
		advice: "choose another name, or change the existing role",
	},
	{
		err: kv.ErrRoleNotFound, reason: "ROLE_NOT_FOUND", grpc: etcd(rpctypes.ErrGRPCRoleNotFound),
		advice: "check the name in the list of roles",
	},
	{
		err: kv.ErrRoleNotGranted, reason: "ROLE_NOT_GRANTED", grpc: etcd(rpctypes.ErrGRPCRoleNotGranted),
		advice: "check the roles of the user",
	},
	{err: kv.ErrPermissionNotGiven, reason: "PERMISSION_NOT_GIVEN", grpc: etcd(rpctypes.ErrGRPCPermissionNotGiven)},
	{
		err: kv.ErrPermissionNotGranted, reason: "PERMISSION_NOT_GRANTED", grpc: etcd(rpctypes.ErrGRPCPermissionNotGranted),
		advice: "check the permissions of the role",
	},
	{
		err: kv.ErrInvalidAuthManagement, reason: "INVALID_AUTH_MANAGEMENT", grpc: etcd(rpctypes.ErrGRPCInvalidAuthMgmt),
	},

	// Errors without a counterpart in etcd. Their gRPC status consists of their own code and
	// message.
	{
		err: kv.ErrQuarantined, reason: "QUARANTINED",
	},
	{err: kv.ErrPasswordTooLong, reason: "PASSWORD_TOO_LONG"},
	{err: kv.ErrAuthNameTooLong, reason: "AUTH_NAME_TOO_LONG"},
	{err: kv.ErrAuthSetUp, reason: "AUTH_SET_UP"},
	{
		err: kv.ErrTokenExists, reason: "TOKEN_EXISTS",
		advice: "choose another name",
	},
	{
		err: kv.ErrTokenNotFound, reason: "TOKEN_NOT_FOUND",
		advice: "check the name or ID in the list of access tokens",
	},
	{err: kv.ErrTokenSuspended, reason: "TOKEN_SUSPENDED", advice: "ask an administrator to resume the token"},
	{err: kv.ErrTooManyLeases, reason: "TOO_MANY_LEASES", advice: "revoke unused leases, or ask an administrator to raise the limit"},
	{err: kv.ErrTooManyTokens, reason: "TOO_MANY_TOKENS"},
	{err: kv.ErrLastRoot, reason: "LAST_ROOT"},
	{err: kv.ErrQuotaNotFound, reason: "QUOTA_NOT_FOUND", advice: "check the prefix in the list of quotas"},
	{err: kv.ErrSchemaNotFound, reason: "SCHEMA_NOT_FOUND", advice: "check the prefix in the list of schemas"},
	{err: kv.ErrSchemaViolation, reason: "SCHEMA_VIOLATION", advice: "correct the write, or change the schema of its prefix"},
	{err: kv.ErrLevelTooLow, reason: "LEVEL_TOO_LOW", advice: "upgrade all members, and raise the level with PUT /v1/cluster/level"},
	{
		err: kv.ErrHistoryDisabled, reason: "HISTORY_DISABLED",
		advice: "enable the history to record changes; earlier changes cannot be shown",
	},
	{
		err: kv.ErrHistoryGap, reason: "HISTORY_GAP",
		advice: "use a later time or revision, or a backup",
	},
	{err: history.ErrConflict, reason: "UNDO_CONFLICT"},
	{err: coord.ErrHeld, reason: "LOCK_HELD"},
	{err: coord.ErrLost, reason: "LOCK_LOST"},
	{err: coord.ErrNotFailed, reason: "JOB_NOT_FAILED", httpAdvice: "GET /v1/queues/NAME lists the jobs with their entries"},
	{
		err: ErrOtherCluster, reason: "OTHER_CLUSTER",
		httpAdvice: "check the address; if the cluster was restored or created again, read its data again",
	},
	{err: ErrRequestIDReused, reason: "REQUEST_ID_REUSED", http: http.StatusUnprocessableEntity, httpAdvice: "give each request its own ID"},
	{err: ErrConditionFailed, reason: "CONDITION_FAILED", http: http.StatusPreconditionFailed},
	{err: ErrUnsupportedMedia, reason: "UNSUPPORTED_MEDIA", http: http.StatusUnsupportedMediaType},
}

// codeTable maps each [kv.Code] to a default gRPC code and a default HTTP status. The defaults
// apply to an error that is not in errorTable, or whose row in errorTable specifies no status.
var codeTable = [...]struct {
	grpc codes.Code
	http int
}{
	kv.Internal:           {codes.Unknown, http.StatusInternalServerError}, // etcd's code for unknown errors
	kv.InvalidArgument:    {codes.InvalidArgument, http.StatusBadRequest},
	kv.NotFound:           {codes.NotFound, http.StatusNotFound},
	kv.Exists:             {codes.FailedPrecondition, http.StatusConflict}, // etcd does not use AlreadyExists
	kv.FailedPrecondition: {codes.FailedPrecondition, http.StatusConflict},
	kv.OutOfRange:         {codes.OutOfRange, http.StatusBadRequest},
	kv.ResourceExhausted:  {codes.ResourceExhausted, http.StatusTooManyRequests},
	kv.Unavailable:        {codes.Unavailable, http.StatusServiceUnavailable},
	kv.PermissionDenied:   {codes.PermissionDenied, http.StatusForbidden},
	kv.Unauthenticated:    {codes.Unauthenticated, http.StatusUnauthorized},
	kv.DataLoss:           {codes.DataLoss, http.StatusInternalServerError},
	kv.Canceled:           {codes.Canceled, http.StatusServiceUnavailable},
	kv.Unsupported:        {codes.Unimplemented, http.StatusNotImplemented},
}
