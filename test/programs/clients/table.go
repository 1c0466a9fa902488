//go:build unix

package main

import (
	"fmt"
	"slices"
	"time"
)

// row is a scenario that each client must pass.
type row struct {
	title   string
	action  string   // see [actor]
	bytes   int      // of the value or the job; 0 means 1
	without []string // the clients to which the row does not apply
	fault   fault    // if set, the row runs once for each call, which then has this fault
	members int      // if set, the size of the row's own cluster; see [lasting]
	// withPeerProxy connects the row's own members through a proxy, which can cut one off.
	withPeerProxy bool
	ttl           time.Duration // of the actor; 0 means [ttl]
	steps         []step
}

// large is more than the 64 KiB of a result that the store retains for a repeated request.
const large = 200_000

// table returns the table of failures.
func table() []row {
	var rows []row
	for _, f := range []fault{lateResponse, lostResponse, proxyError, lateRequest} {
		for _, r := range callRows() {
			r.title = fmt.Sprintf("%s in each call: %s", f, r.title)
			r.fault = f
			rows = append(rows, r)
		}
	}
	return slices.Concat(slowRows(), seriesRows(), rows, outcomeRows(), ownerRows(), registrationRows(),
		cacheRows(), deniedCacheRows(lostPermission), deniedCacheRows(revokedToken),
		oneFullDiskRows(), noSpaceRows(fullDisks), noSpaceRows(alarm), accessRows(lostPermission), accessRows(revokedToken))
}

// callRows returns the rules that hold after a fault in any single call.
func callRows() []row {
	write := []step{start, prints("ok"), deliverLate, writtenOnce}
	return []row{
		{title: "a large put happens once", action: "put", bytes: large, steps: write},
		{title: "a large job is added once", action: "add", bytes: large, steps: write},
		{title: "an increment happens once, and keeps the TTL", action: "count", without: []string{"shell"}, steps: []step{
			putCounter, start, prints("ok"), deliverLate, countedOnce,
		}},
		{title: "an acknowledged grant leaves no copy", action: "grant", without: []string{"python", "typescript"}, steps: []step{
			addUser, start, prints("ok", "unknown"), finishIfUnknown, revokeRole, deliverLate, hasNoRole,
		}},
		{title: "a lock is held once, and then free", action: "lock", steps: []step{
			start, prints("held"), hasKeys(1), create("stop"), prints("ok"), hasKeys(0), deliverLate, hasKeys(0), printed("held", 1),
		}},
		{title: "a large job runs once", action: "work", bytes: large, steps: []step{
			addJob(large), start, prints(fmt.Sprint("job-", large)), hasKeys(1), create("stop"), eventually(hasJobs(0)),
			deliverLate, hasKeys(0), hasJobs(0), printed("held", 1), printed("failed", 0), printed("unknown", 0),
		}},
		{title: "a closed registration leaves no instance", action: "register", steps: []step{
			start, prints("held", "unknown"), finishIfUnknown, hasKeys(1), create("stop"), prints("ok"), hasKeys(0), deliverLate, hasKeys(0),
		}},
	}
}

// outcomeRows returns the rules for a write that was executed, but never acknowledged.
func outcomeRows() (rows []row) {
	for _, action := range []string{"put", "add"} {
		rows = append(rows, []row{
			{title: action + " has an unknown outcome in an outage", action: action, steps: []step{
				afterWrite(cut), start, prints("unknown"), writtenOnce,
			}},
			{title: action + " has an unknown outcome if a proxy refuses the retry", action: action, steps: []step{
				afterWrite(refuse), start, prints("unknown"), writtenOnce,
			}},
		}...)
	}
	return rows
}

// ownerRows returns the rules for the loss of a lock or a job.
func ownerRows() []row {
	expired := eventually(hasKeys(0))
	return []row{
		{title: "a lock fails after a lost lease", action: "lock", steps: []step{
			start, prints("held"), revokeLease, prints("lost"), prints("failed"),
		}},
		{title: "a lock fails after the deletion of its key", action: "lock", steps: []step{
			start, prints("held"), deleteKey, prints("lost"), prints("failed"),
		}},
		{title: "a lock ends in an outage before it is free", action: "lock", steps: []step{
			start, prints("held"), cut, expired, create("taken"), prints("lost"), heal, prints("failed"),
		}},
		{title: "a waiter keeps waiting after an outage", action: "lock", steps: []step{
			takeLock, start, eventually(hasKeys(2)), cut, eventually(hasKeys(1)), heal, eventually(hasKeys(2)), printed("held", 0),
		}},
		{title: "a lock that expires before its response is not used", action: "lock", steps: []step{
			afterWrite(block, expired, takeLock, heal), start, eventually(hasKeys(2)), printed("held", 0),
		}},
		{title: "a job runs again after a lost lease", action: "work", steps: []step{
			addJob(1), start, prints("held"), revokeLease, prints("lost"), eventually(printed("held", 2)), create("stop"), eventually(hasJobs(0)),
		}},
		{title: "a job ends in an outage, and its worker continues", action: "work", steps: []step{
			addJob(1), start, prints("held"), cut, expired, create("taken"), prints("lost"), hasJobs(1),
			create("stop"), heal, eventually(hasJobs(0)), printed("held", 2),
		}},
		{title: "a job that expires before its response does not start", action: "work", steps: []step{
			addJob(1), afterWrite(block, expired, finishJob, addJob(2), heal), start, prints("job-2"), printed("job-1", 0),
		}},
	}
}

// registrationRows returns the rules for an instance that disappears.
func registrationRows() []row {
	registration := func(title, action string, steps ...step) row {
		return row{title: title, action: action, steps: append([]step{start, prints("held")}, steps...)}
	}
	returns := eventually(hasKeys(1))
	staysRemoved := []step{deregister, logs("has deregistered"), cut, outlastLease, heal, outlastLease, hasKeys(0)}
	return []row{
		registration("an instance returns after a lost lease", "register", revokeLease, returns),
		registration("an instance returns after an outage", "register", cut, eventually(hasKeys(0)), heal, returns),
		registration("an instance returns after another process with its ID", "register", registerBriefly, returns),
		registration("an instance returns after its removal by a check", "register-checked", deleteKey, returns),
		{title: "an instance returns without HTTP reads", action: "register", without: []string{"go", "shell"}, steps: []step{
			denyReads, start, prints("held"), registerBriefly, returns,
		}},
		registration("a deregistered instance stays removed", "register", staysRemoved...),
		registration("a deregistered instance with a check stays removed", "register-checked", staysRemoved...),
	}
}

// followerRows returns one row for each kind of followed value. The steps start when the actor has
// the value 1, and must publish the value 2.
func followerRows(rule string, steps ...step) []row {
	all := slices.Concat([]step{publish(1), start, prints("value-1")}, steps, []step{prints("value-2")})
	return []row{
		{title: "a configuration with a report " + rule, action: "config", steps: slices.Concat(all, []step{eventually(isReported)})},
		{title: "a cached configuration " + rule, action: "cached", steps: all},
		{title: "a followed service " + rule, action: "instances", steps: all},
		{title: "a followed leader " + rule, action: "leader", without: []string{"go", "shell"}, steps: all},
	}
}

// oneFullDiskRows returns the rules for a full disk on the first endpoint: the others take over.
func oneFullDiskRows() []row {
	f := oneFullDisk
	rows := f.apply(append(followerRows("continues", f.begin, publish(2)), []row{
		{title: "a put succeeds", action: "put", steps: []step{f.begin, start, prints("ok"), writtenOnce}},
		{title: "an instance returns after a lost lease", action: "register", steps: []step{
			start, prints("held"), f.begin, revokeLease, eventually(hasKeys(1)),
		}},
		{title: "a job runs", action: "work", steps: []step{
			f.begin, addJob(1), start, prints("held"), create("stop"), eventually(hasJobs(0)),
		}},
		{title: "a lock is held, and then free", action: "lock", steps: []step{
			f.begin, start, prints("held"), outlastLease, hasKeys(1), create("stop"), prints("ok"), hasKeys(0),
		}},
	}...)...)
	for i := range rows { // a member that has freed space by itself would let each row pass
		rows[i].steps = append(rows[i].steps, hasFullDisks(1))
	}
	return rows
}

// noSpaceRows returns the rules for a cluster that accepts deletes, but no puts.
func noSpaceRows(f lasting) []row {
	followers := followerRows("continues", f.begin, deleteKey, prints("value-0"), printed("outdated", 0), f.repair, publish(2))
	return f.apply(append(followers, []row{
		{title: "a put fails", action: "put", without: []string{"shell"}, steps: []step{
			f.begin, start, prints("failed"), logs(f.cause), hasKeys(0),
		}},
		// A command has one exit code for a limit and for an outage.
		{title: "a put exits with code 5", action: "put", without: []string{"go", "python", "typescript"}, steps: []step{
			f.begin, start, prints("unknown"), logs(f.cause), hasKeys(0),
		}},
		{title: "an instance returns after the repair", action: "register", steps: []step{
			start, prints("held"), f.begin, revokeLease, logs(f.cause), hasKeys(0), f.repair, eventually(hasKeys(1)),
		}},
		{title: "a worker waits for the repair", action: "work", steps: []step{
			addJob(1), f.begin, start, logs(f.cause), printed("held", 0), f.repair, prints("held"), create("stop"), eventually(hasJobs(0)),
		}},
		{title: "a lock stays held, and is then free", action: "lock", steps: []step{
			start, prints("held"), f.begin, outlastLease, hasKeys(1), create("stop"), prints("ok"), hasKeys(0),
		}},
	}...)...)
}

// accessRows returns the rules for access that ends and returns. Only a blocking call may end.
func accessRows(f lasting) []row {
	expired := eventually(hasKeys(0))
	followers := followerRows("resumes",
		f.begin, prints("outdated"), logs(f.cause), publish(2), outlastLease, printed("value-2", 0), printed("value-0", 0), f.repair)
	return f.apply(append(followers, []row{
		{title: "a report resumes", action: "config", steps: []step{
			publish(1), start, eventually(isReported), f.begin, logs("cannot report"), publish(2), f.repair, eventually(isReported),
		}},
		{title: "a cache is erased, and saved again", action: "cached", steps: []step{
			publish(1), start, eventually(cacheIsErased(false)), f.begin, eventually(cacheIsErased(true)),
			f.repair, eventually(cacheIsErased(false)),
		}},
		{title: "an instance returns, and the failure is logged once", action: "register", steps: []step{
			start, prints("held"), f.begin, expired, outlastLease, f.repair, eventually(hasKeys(1)), loggedOnce(f.cause),
		}},
		{title: "a lock ends before it is free", action: "lock", steps: []step{
			start, prints("held"), f.begin, expired, create("taken"), prints("lost"), prints("failed"),
		}},
		{title: "a job ends before it is free, and its worker fails", action: "work", steps: []step{
			addJob(1), start, prints("held"), f.begin, expired, create("taken"), prints("lost"), prints("failed"), logs(f.cause), hasJobs(1),
		}},
	}...)...)
}
