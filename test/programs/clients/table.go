//go:build unix

package main

import (
	"fmt"
	"slices"
)

// row is a scenario that each client must pass.
type row struct {
	title   string
	action  string   // see [actor]
	bytes   int      // of the value or the job; 0 means 1
	without []string // the clients to which the row does not apply
	fault   fault    // if set, the row runs once for each call, which then has this fault
	steps   []step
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
	return slices.Concat(rows, outcomeRows(), ownerRows(), registrationRows())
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
	staysRemoved := []step{deregister, eventually(logsDeregistration), cut, outlastLease, heal, outlastLease, hasKeys(0)}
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
