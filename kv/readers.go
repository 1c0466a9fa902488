package kv

import (
	"context"
	"slices"
	"strings"
)

// ConfigReader is a report in which an application states which configuration keys it reads, and
// which revision it uses. It does not contain the values of these keys.
type ConfigReader struct {
	// ID identifies this report among the reports sent by the same user or token. It consists of 1
	// to 64 letters and digits.
	ID string `json:"id,omitempty"`
	// Caller is the authenticated user or token that sent the report. The member sets this field;
	// the reporting program supplies all others.
	Caller string `json:"caller,omitempty"`
	// Name is the name of the program that reads the configuration. Instance says which running
	// copy of that program has sent this report.
	Name     string `json:"name"`
	Instance string `json:"instance,omitempty"`
	// Prefixes and Keys are what the program reads.
	Prefixes []string `json:"prefixes,omitempty"`
	Keys     []string `json:"keys,omitempty"`
	// Revision is the revision of the values that the program uses, or 0 if it has not accepted any
	// values from the cluster.
	Revision int64 `json:"revision"`
	// Rejected is the revision of the newest configuration if the application has rejected it.
	// Otherwise it is 0.
	Rejected int64 `json:"rejected"`
	// Reason explains the rejection. Without a rejection, it is empty, "waiting for its turn" if
	// the application postpones a change until other instances have applied it, or "settling" while
	// it runs with new values that do not count as good yet.
	Reason string `json:"reason"`
	// Ended is true if the application has rejected a configuration and exited as a result. The
	// field Rejected has the revision of that configuration.
	Ended bool `json:"ended,omitempty"`
}

// Reads reports whether the program reads a key.
func (r *ConfigReader) Reads(key string) bool {
	return slices.Contains(r.Keys, key) || slices.ContainsFunc(r.Prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
}

// ReaderRegistry stores the reports in which programs state which configuration they use; see
// [ConfigReader]. A caller needs only the permission to read the keys that a report is about.
type ReaderRegistry interface {
	// ReportReader stores or renews a program's report about the configuration that it uses. A
	// report expires after 20 seconds.
	ReportReader(ctx context.Context, r ConfigReader) error
	// RemoveReader removes the caller's [ConfigReader] report with the given ID, if that report
	// exists.
	RemoveReader(ctx context.Context, id string) error
	// Readers returns one report for each application that reads its configuration from keys under
	// the given prefix. Keys outside the prefix are omitted from the reports.
	Readers(ctx context.Context, prefix string) ([]ConfigReader, error)
}
