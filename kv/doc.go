// Package kv defines the types that all parts of Concord share: the [Store]
// interface, its requests and results, and the errors. The embedded member
// (package concord) and the network client (package client) implement Store. The
// package imports no other module. Of Concord, it imports package observe, and the
// internal packages with which it words the health of a cluster.
//
// # Keys
//
// Most programs need only [Put], [Get] and [Delete], which accept strings and byte
// slices. [KV] has the complete interface: [Range] reads several keys, [Txn]
// combines comparisons ([Compare]) and operations ([Op]). [Prefix] returns the end
// of the range of all keys with a prefix:
//
//	_, err := kv.Put(ctx, store, "app/port", "80")
//	port, err := kv.Get(ctx, store, "app/port", kv.Strong)
//	all, err := store.Range(ctx, kv.Range{Key: []byte("app/"), End: kv.Prefix([]byte("app/"))})
//
// # Watches
//
// [Watcher] returns each [Event] in a range, in revision order, as [WatchBatch].
// Servers with many watches use [CallbackWatcher].
//
// # Leases
//
// [Leaser] grants and renews leases. A key is attached to a lease by [WithLease], or
// has a TTL of its own by [WithTTL].
//
// # History
//
// [History] returns past changes with their time and [Author], and keys at compacted
// revisions. [WithAuthor] attaches a name or a message to a write.
//
// # Errors
//
// Compare with [errors.Is]. After an error that matches [ErrUnavailable] the outcome
// of a write is unknown. [CodeOf] returns the class of an error, [NextStep] what an
// operator can do.
//
// # Users and permissions
//
// [AuthStore] manages users, roles and login tokens, [AccessTokenStore] manages
// access tokens. A server attaches the [Caller] of a request to its context.
//
// # Administration
//
// [Cluster] changes the membership. A member also implements [ClusterAdmin],
// [AutopilotAdmin], [AlarmAdmin], [ReadSettings], [HealthReporter] and
// [StatsReporter]. [Overview] describes all members, and [Health] summarizes it.
//
// # Names that only servers need
//
// A program that uses a store can ignore these names:
//   - The functions of a member: [Capabilities], [CapabilitiesOf], [StoreView].
//   - Callers: [WithCaller], [WithoutCaller], [CallerOf], [Authorizer], [LoginTokenStore].
//   - Watches without goroutines: [CallbackWatcher], [CallbackWatch], [WatchHandler],
//     [SharedWatchHandler].
//   - Statistics: [ServerStats], [ServerStatsSink], [MemoryReporter], [DurationRecorder].
package kv
