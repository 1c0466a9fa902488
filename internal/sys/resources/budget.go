// Package resources describes the resources that a member and its server share: file descriptors
// and memory.
package resources

// Budget is the memory limit of a member in bytes. Its methods derive the shares of this limit, in
// bytes too. The estimates of what a call or a key needs are beside their code.
//
// The shares for requests and results overlap with the others, because they are needed only
// briefly. So a member can exceed its limit for a moment.
type Budget int64

// These divisors have names, because the manual states them.
const largeRequestShare, resultShare = 4, 2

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

// TightData is the size of the data from which the store saves memory at the cost of speed.
func (b Budget) TightData() int64 { return int64(b) * 2 / 3 }

// DataDuringRestore is how much data a member keeps while it loads a snapshot beside it.
func (b Budget) DataDuringRestore() int64 { return b.part(4) }

// LargestSnapshot is the most data that a member loads. It exceeds the limit, because the sender
// of the snapshot may have been close to it.
func (b Budget) LargestSnapshot() int64 { return int64(b) + b.Reserve() }

// DataAtStart is the size that a member assumes for its data until it has read them.
func (b Budget) DataAtStart() int64 { return int64(b) - b.part(6) }

// MinHeap is the lowest limit of Go's heap. Below it, the collector would use most of the CPU.
func (b Budget) MinHeap() int64 { return b.part(8) }

// Garbage is the most that a small heap may allocate between two collections.
func (b Budget) Garbage() int64 { return b.part(16) }

// Process is what the program needs without data and clients. An idle one needs 20 MiB, and
// the rest is for caches and buffers.
func (b Budget) Process() int64 { return 48 << 20 }

// MinClients is the memory that clients may always use. The member keeps it free.
func (b Budget) MinClients() int64 { return b.part(8) }

// Clients is the memory for connections, calls and watches on a member that is not full, and whose
// data has the given size. It ends at Room, so that clients cannot make the member reject writes.
func (b Budget) Clients(data int64) int64 { return max(b.MinClients(), b.Room()-b.Process()-data) }

// LargeRequests is the size of the pool for large requests. The pool for decompression and the
// limit for incomplete messages have the same size.
func (b Budget) LargeRequests() int64 { return min(512<<20, b.part(largeRequestShare)) }

// Results is the size of the pool for the results of reads and the events of watches.
func (b Budget) Results() int64 { return b.part(resultShare) }

// LargestResult is the memory that a single result may need while the member uses the given amount.
func (b Budget) LargestResult(used int64) int64 { return b.Reserve() + max(0, int64(b)-used) }

// Writes is the size of the writes that may be on their way through the log.
func (b Budget) Writes() int64 { return min(max(b.part(64), 4<<20), 32<<20) }

// Hashes is the memory for the password hashes that are being computed.
func (b Budget) Hashes() int64 { return b.part(8) }
