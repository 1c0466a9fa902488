package kv

import (
	"context"
	"slices"
	"strings"
)

// ConfigReader is the report of a program about the configuration that it uses. It contains no values.
type ConfigReader struct {
	// ID identifies the report among those of its caller: 1 to 64 letters and digits.
	ID string `json:"id,omitempty"`
	// Caller is the verified user or token, which the member sets. The program states all other fields.
	Caller string `json:"caller,omitempty"`
	// Name is the name of the program. Instance describes the process.
	Name     string `json:"name"`
	Instance string `json:"instance,omitempty"`
	// Prefixes and Keys are what the program reads.
	Prefixes []string `json:"prefixes,omitempty"`
	Keys     []string `json:"keys,omitempty"`
	// Revision is that of the values in use, or 0 if the program has accepted none from the cluster.
	Revision int64 `json:"revision"`
	// Rejected is the revision of the newest values if the program refuses them, and otherwise 0.
	Rejected int64  `json:"rejected"`
	Reason   string `json:"reason"`
	// Ended is true if the program has exited because of this rejection.
	Ended bool `json:"ended,omitempty"`
}

// Reads reports whether the program reads a key.
func (r *ConfigReader) Reads(key string) bool {
	return slices.Contains(r.Keys, key) || slices.ContainsFunc(r.Prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
}

// ReaderRegistry stores the reports of programs. A caller needs only the permission to read the keys concerned.
type ReaderRegistry interface {
	// ReportReader stores or renews a report. It expires after 20 seconds.
	ReportReader(ctx context.Context, r ConfigReader) error
	// RemoveReader removes a report of the caller, if it exists.
	RemoveReader(ctx context.Context, id string) error
	// Readers returns the programs that read keys with a prefix. It omits what they read elsewhere.
	Readers(ctx context.Context, prefix string) ([]ConfigReader, error)
}
