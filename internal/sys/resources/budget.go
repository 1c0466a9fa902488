// Package resources describes the resources that a member and its server share: file descriptors
// and memory.
package resources

// Budget is the memory limit of a member in bytes. Its methods derive the shares of this limit, in
// bytes too. The estimates of what a call or a key needs are beside their code.
//
// The shares for requests and results overlap with the others, because they are needed only
// briefly. So a member can exceed its limit for a moment.
type Budget int64

func (b Budget) part(divisor int64) int64 { return int64(b) / divisor }

// Reserve stays free for garbage, and for accepted writes that are not applied yet.
func (b Budget) Reserve() int64 { return b.part(8) }

// Full is the memory use at which a member rejects writes that add data: 87.5 %.
func (b Budget) Full() int64 { return int64(b) - b.Reserve() }

// Ceiling is the memory use up to which a full member accepts the writes that empty it: 93.75 %.
func (b Budget) Ceiling() int64 { return int64(b) - b.Reserve()/2 }

// Margin is the distance between Full and Room, which keeps a member from alternating between them.
func (b Budget) Margin() int64 { return b.part(16) }

// Room is the memory use at which a full member accepts all writes again: 81.25 %.
func (b Budget) Room() int64 { return b.Full() - b.Margin() }

// Collecting is how far the memory use may exceed Full while the member collects garbage.
func (b Budget) Collecting() int64 { return b.part(32) }

// Unchecked is how much clients may write between two measurements of the data.
func (b Budget) Unchecked() int64 { return b.part(256) }

// TightHistory is what old revisions may use when memory is tight. That makes room for clients in
// advance, because a compaction on demand would be too slow.
func (b Budget) TightHistory() int64 { return b.part(16) }

// FullHistory is the size of old revisions for which a full member compacts all of them.
func (b Budget) FullHistory() int64 { return b.part(256) }

// PaceReserve is what the pace of puts holds back while old revisions wait to be freed.
func (b Budget) PaceReserve() int64 { return b.part(16) }

// Process is what the program needs without data and clients. A small member keeps fewer buffers.
func (b Budget) Process() int64 { return min(48<<20, b.part(2)) }

// MinClients is the memory that clients may always use. The member keeps it free.
func (b Budget) MinClients() int64 { return b.part(8) }

// Clients is the memory for connections, calls and watches on a member that is not full, and whose
// data has the given size. It ends at Room, so that clients cannot make the member reject writes.
func (b Budget) Clients(data int64) int64 { return max(b.MinClients(), b.Room()-b.Process()-data) }

// LargeRequests is the size of the pool for large requests. The pool for decompression and the
// limit for incomplete messages have the same size.
func (b Budget) LargeRequests() int64 { return min(512<<20, b.part(4)) }

// Results is the size of the pool for the results of reads and the events of watches.
func (b Budget) Results() int64 { return b.part(2) }

// LargestResult is the memory that a single result may need while the member uses the given amount.
func (b Budget) LargestResult(used int64) int64 { return b.Reserve() + max(0, int64(b)-used) }

// Writes is the size of the writes that may be on their way through the log.
func (b Budget) Writes() int64 { return min(max(b.part(64), 4<<20), 32<<20) }

// Hashes is the memory for the password hashes that are being computed.
func (b Budget) Hashes() int64 { return b.part(8) }
