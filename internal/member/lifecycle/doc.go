// Package lifecycle decides when the membership of a member ends, and whether it may join again.
// Package member acts on the results: it stops the member, or discards its data at a start.
//
// # Removal and absence
//
// [Removal] lets a member leave, and notices when the cluster has removed it. In both cases, the
// member runs until another one confirms the removal, because the others may still need its vote.
// If the autopilot has removed it during an absence, its next start joins with a new ID.
//
// # Failure and healing
//
// A member that fails sends the cause to another member, so that the status of the cluster shows
// the cause. If the data of the failed member is damaged, it also asks whether the cluster has all
// of that data. If so, the member can heal: it discards the damaged data, and joins again with a
// new ID.
//
// A member that cannot start asks with [SendFailure], and [Healing] answers on a running member.
package lifecycle
