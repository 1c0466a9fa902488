// Package coord coordinates processes that share a store: locks, elections, barriers,
// counters and work queues. All functions accept an embedded member, a cluster of package
// concordtest, and the network client of package client.
//
// The common case is one call. Do runs a function while this process holds a lock:
//
//	err := coord.Do(ctx, store, "deploy", func(ctx context.Context) error {
//		return deploy(ctx)
//	})
//
// The other functions, by task:
//
//   - [Acquire] acquires a lock that is exclusive, shared, or limited to a number of holders.
//   - [Lead] runs a function in one process at a time, and in another process after a failure.
//   - [NewElection] elects a leader that publishes a value, for example its address.
//   - [Register] creates a key that exists as long as the process runs.
//   - [NewQueue] distributes jobs to workers, with retries and dead letters.
//   - [NewBarrier] makes processes wait until another process opens the barrier.
//   - [NewDoubleBarrier] makes a fixed number of processes wait for each other, before and after
//     their work.
//   - [NewCounter] creates a counter that several processes can increase, for example for unique
//     IDs. A counter from [NewCounterWithTTL] starts again after each window, as a rate limit needs.
//
// While the store is full, Lead and Register log the error and try again. When the member or the
// client is closed, the contexts of its locks and leases end, and waiting calls return an error.
//
// The locks of one process can share a lease, so [Lease.Close] can end several locks. [WithLeaseOf]
// selects a separate lease.
//
// # Guarantees
//
// The context of a lock ends before another process can acquire the lock, also if this
// process has no connection to the cluster. There are three exceptions: a process that was
// suspended, a lock that [Break] released, and a function that continues after its context
// has ended. For these cases, write with [Fenced]: the store then rejects the writes of a
// process that does not hold the lock.
//
// Waiting processes acquire a lock in the order of their requests.
//
// # Other clients
//
// The keys of locks and elections are those of etcd's package concurrency. Therefore
// etcdctl, etcd's Go client, etcd's services Lock and Election, and this package exclude
// each other. A lock called NAME uses the keys NAME/LEASE, where LEASE is the lease ID in
// hexadecimal. The key with the lowest create revision holds the lock.
package coord
