// Package envvar is the table of the environment variables of Concord. A member rejects unknown
// variables that start with CONCORD_, so that a misspelled setting is not ignored.
package envvar

import "strings"

// Prefix starts the name of each variable.
const Prefix = "CONCORD_"

// Client commands read these variables.
var (
	Endpoints           = define("CONCORD_ENDPOINTS")
	EndpointOrder       = define("CONCORD_ENDPOINT_ORDER")
	User                = define("CONCORD_USER")
	Password            = define("CONCORD_PASSWORD")
	Token               = define("CONCORD_TOKEN")
	TokenFile           = define("CONCORD_TOKEN_FILE")
	JWTSource           = define("CONCORD_JWT_SOURCE")
	ClientTLSCA         = define("CONCORD_CLIENT_TLS_CA")
	ClientTLSCert       = define("CONCORD_CLIENT_TLS_CERT")
	ClientTLSKey        = define("CONCORD_CLIENT_TLS_KEY")
	ClientTLSServerName = define("CONCORD_CLIENT_TLS_SERVER_NAME")
	Profile             = define("CONCORD_PROFILE")
	ProfileDir          = define("CONCORD_PROFILE_DIR")
	Author              = define("CONCORD_AUTHOR")
	ComparePassword     = define("CONCORD_COMPARE_PASSWORD")
	BackupIdentity      = define("CONCORD_BACKUP_IDENTITY")
)

// Environment variables that configure a member. Most settings are not listed here; [OfSetting]
// returns the names of their variables.
var (
	Config = define("CONCORD_CONFIG")
	// The following variables are read by CLI commands as well as by a member.
	Cluster             = define("CONCORD_CLUSTER")
	Secret              = define("CONCORD_SECRET")
	SecretFile          = define("CONCORD_SECRET_FILE")
	MemoryLimit         = define("CONCORD_MEMORY_LIMIT")
	MoveClientsWithin   = define("CONCORD_MOVE_CLIENTS_WITHIN")
	BackupS3Endpoint    = define("CONCORD_BACKUP_S3_ENDPOINT")
	BackupS3Region      = define("CONCORD_BACKUP_S3_REGION")
	BackupS3CA          = define("CONCORD_BACKUP_S3_CA")
	BackupS3Credentials = define("CONCORD_BACKUP_S3_CREDENTIALS")
)

// Concord's CLI commands pass these environment variables to their child processes.
var (
	ProfileCaller  = define("CONCORD_PROFILE_CALLER")
	Lock           = define("CONCORD_LOCK")
	Fence          = define("CONCORD_FENCE")
	LockMembers    = define("CONCORD_LOCK_MEMBERS")
	OncePer        = define("CONCORD_ONCE_PER")
	StartID        = define("CONCORD_START_ID") // shows lock --once-per that it is repeated
	JobID          = define("CONCORD_JOB_ID")
	JobAttempt     = define("CONCORD_JOB_ATTEMPT")
	Service        = define("CONCORD_SERVICE")
	ServiceID      = define("CONCORD_SERVICE_ID")
	ServiceAddress = define("CONCORD_SERVICE_ADDRESS")
	ServicePort    = define("CONCORD_SERVICE_PORT")
	Event          = define("CONCORD_EVENT")
	Change         = define("CONCORD_CHANGE")
	Key            = define("CONCORD_KEY")
	Revision       = define("CONCORD_REVISION")
	Value          = define("CONCORD_VALUE")
	PrevValue      = define("CONCORD_PREV_VALUE")
	PrevFile       = define("CONCORD_PREV_FILE")
)

var defined = map[string]bool{}

func define(name string) string {
	defined[name] = true
	return name
}

// Defined reports whether the table contains name.
func Defined(name string) bool { return defined[name] }

// OfSetting returns the variable for a setting of a member: CONCORD_DATA_DIR for data-dir.
func OfSetting(name string) string {
	return Prefix + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}
