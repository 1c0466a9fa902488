// Package daemon runs a complete member with its server. 'concord serve' calls [Serve], and package
// embedded calls [ServeProgram]. Both pass [Settings], which come from flags or code, from
// environment variables and from a file.
//
// The daemon is below the command line, and knows no terminal or exit codes. It marks the error for
// an invalid setting with package usererr, and the caller decides how to report it.
//
// The subpackage process contains the log output, the tuning of the Go runtime and the reports to
// systemd. The subpackages backupsource and recovery prepare a data directory before a start.
package daemon
