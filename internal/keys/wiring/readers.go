package wiring

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// ReadersPrefix begins the keys in which a member stores each [kv.ConfigReader], as JSON.
const ReadersPrefix = kv.ReservedPrefix + "readers/"

// RefusalID begins the ID of a [kv.ConfigReader] that stands for reports that a member has refused.
// The ID of a program cannot contain a dash.
const RefusalID = "refused-"

// Readers contains the reports in which programs state which configuration they use.
type Readers interface {
	kv.ReaderRegistry
	// RecordUnreadReport records that a report of the caller of ctx was refused before it was read.
	// The record affects all keys that the caller may read.
	RecordUnreadReport(ctx context.Context, cause error) error
}
