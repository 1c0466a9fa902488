package main

import (
	"fmt"
	"time"

	"github.com/concord-kv/concord/service"
)

const (
	configPrefix = "app/"
	versionKey   = configPrefix + "version"
	configKeys   = 20 // in addition to versionKey
	lockPrefix   = "locks/"

	largeService    = "large"
	maxLarge        = 1000 // instances
	smallInstances  = 20
	machinesPerLock = 10

	maxReplaced     = 40 // instances in a deployment
	replacementTime = 250 * time.Millisecond
)

// plan assigns services and locks to the machines, which are numbered from 0. The first machines
// form one large service, and the others form small ones.
type plan struct {
	machines int
	// One of largeEvery machines follows the large service. If all did, this process would hold
	// millions of instances, and take the CPU time of the members to update them.
	largeEvery int
}

func (p plan) largeInstances() int { return min(p.machines/2, maxLarge) }

func (p plan) smallServices() int {
	return (p.machines - p.largeInstances() + smallInstances - 1) / smallInstances
}

// replaced returns the number of instances of the large service that the deployment replaces.
func (p plan) replaced() int { return min(p.largeInstances(), maxReplaced) }

// instance returns the instance of a machine. A deployment increases its release.
func (p plan) instance(machine, release int) service.Instance {
	name := largeService
	if machine >= p.largeInstances() {
		name = fmt.Sprint("small-", (machine-p.largeInstances())/smallInstances)
	}
	return service.Instance{
		Service: name,
		ID:      fmt.Sprintf("machine-%d-%d", machine, release),
		Address: fmt.Sprintf("machine-%d.example.com", machine),
		Port:    8080,
	}
}

// followed returns the name of the service that a machine follows.
func (p plan) followed(machine int) string {
	if machine%p.largeEvery == 0 {
		return largeService
	}
	return fmt.Sprint("small-", machine/p.largeEvery%p.smallServices())
}

func (p plan) lock(machine int) string { return fmt.Sprint(lockPrefix, machine/machinesPerLock) }

func (p plan) String() string {
	followers := (p.machines + p.largeEvery - 1) / p.largeEvery
	return fmt.Sprintf("One service has %d instances and %d followers; the deployment replaces %d instances, one every %v. "+
		"The other machines follow one of %d services with up to %d instances. Each lock has %d machines, of which one holds it. "+
		"The configuration has %d keys.",
		p.largeInstances(), followers, p.replaced(), replacementTime, p.smallServices(), smallInstances, machinesPerLock, configKeys+1)
}
