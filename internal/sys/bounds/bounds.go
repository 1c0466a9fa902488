// Package bounds lets a test shrink internal tables, batches and segments, so that a run of a
// minute fills them as years of production do. No result that a client sees may depend on them.
//
// Only a build with the tag smallbounds can change a bound. In all other builds, the compiler
// replaces each call of [Bound.Or] by its constant argument.
//
// Source: the idea comes from the knobs of FoundationDB and the package metamorphic of CockroachDB.
package bounds

// Bound names an internal limit.
type Bound string

// The bounds that a test can shrink.
const (
	ForwardingStreams  Bound = "forwarding-streams"
	PipelinedEntries   Bound = "pipelined-entries"
	EntryBytes         Bound = "entry-bytes"
	MessageBytes       Bound = "message-bytes"
	LogCacheBytes      Bound = "log-cache-bytes"
	LogSegmentBytes    Bound = "log-segment-bytes"
	SnapshotChunkBytes Bound = "snapshot-chunk-bytes"
	RevisionSamples    Bound = "revision-samples"
	CompactionStep     Bound = "compaction-step"
	ExpiryBatch        Bound = "expiry-batch"
	WatchBatch         Bound = "watch-batch"
	JournalBlockBytes  Bound = "journal-block-bytes"
	JournalFileBlocks  Bound = "journal-file-blocks"
)
