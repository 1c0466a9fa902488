// Package servicekey defines the keys of the service registry. docs/reference/services.md describes
// their values.
package servicekey

import (
	"strings"

	"github.com/concord-kv/concord/kv"
)

// Root is the prefix of all keys of the registry. Each kind of key has its own prefix below Root,
// so that a permission can cover one kind.
const (
	Root     = kv.ReservedPrefix + "service"
	Services = Root + "s/"
	Checks   = Root + "-checks/"
	Votes    = Root + "-votes/"
	Checkers = Root + "-checkers/"
)

// Kind is the kind of a key.
type Kind uint8

// The kinds of keys.
const (
	Other       Kind = iota
	Instance         // the address of an instance; written by a client
	Health           // the state that the majority of the members has voted for
	Retained         // the copy of an instance during a mass failure
	Check            // the definition of a health check; written by a client
	Vote             // the state that one member has observed
	Checker          // a member that runs health checks
	Maintenance      // exists while an instance is disabled
	Crash            // the copy of an instance that has ended without a deregistration
)

const (
	healthSuffix   = "/health"
	retainedSuffix = "/retained"
	// These suffixes end with "/health" so that clients of Concord's first release ignore the keys.
	// To those clients, "web1/crash/health" looks like the health of an unregistered instance
	// "web1/crash".
	maintenanceSuffix = "/maintenance" + healthSuffix
	crashSuffix       = "/crash" + healthSuffix
	// escapedSlash replaces a slash of an ID in a key. Valid IDs contain no percent sign.
	escapedSlash = "%2F"
)

// Ref identifies an instance of a service.
type Ref struct{ Service, ID string }

// String returns SERVICE/ID.
func (r Ref) String() string { return r.Service + "/" + r.ID }

func (r Ref) escaped() string { return r.Service + "/" + strings.ReplaceAll(r.ID, "/", escapedSlash) }

// ServicePrefix returns the prefix of the instances of a service.
func ServicePrefix(name string) string { return Services + name + "/" }

// InstanceKey returns the key of the instance.
func (r Ref) InstanceKey() []byte { return []byte(Services + r.escaped()) }

// HealthKey returns the key that stores the health state of the instance.
func (r Ref) HealthKey() []byte { return append(r.InstanceKey(), healthSuffix...) }

// RetainedKey returns the key for a copy of the instance's registration. When most instances of a
// service fail at once, these copies keep them listed for clients.
func (r Ref) RetainedKey() []byte { return append(r.InstanceKey(), retainedSuffix...) }

// MaintenanceKey returns the key that marks a service instance as disabled. The key exists only
// while the instance is disabled.
func (r Ref) MaintenanceKey() []byte { return append(r.InstanceKey(), maintenanceSuffix...) }

// CrashKey returns the key that records a crash of the service instance r. The key exists for a
// limited time after the crash.
func (r Ref) CrashKey() []byte { return append(r.InstanceKey(), crashSuffix...) }

// CheckKey returns the key of the health check of the instance.
func (r Ref) CheckKey() []byte { return []byte(Checks + r.escaped()) }

// VoteKey returns the key in which a member stores its health check result (its vote) for the
// instance. If member is empty, VoteKey returns the prefix of all votes for the instance.
func (r Ref) VoteKey(member string) []byte { return []byte(Votes + r.escaped() + "/" + member) }

// Parse returns the kind of a key, and the instance to which the key belongs. Parse does not
// validate the names in the key.
func Parse(key string) (Kind, Ref) {
	if strings.HasPrefix(key, Checkers) {
		return Checker, Ref{}
	}
	if rest, ok := strings.CutPrefix(key, Votes); ok {
		return Vote, parseRef(rest[:max(0, strings.LastIndexByte(rest, '/'))])
	}
	if rest, ok := strings.CutPrefix(key, Checks); ok {
		return Check, parseRef(rest)
	}
	rest, ok := strings.CutPrefix(key, Services)
	if !ok {
		return Other, Ref{}
	}
	name, id, _ := strings.Cut(rest, "/")
	if id, ok := strings.CutSuffix(id, maintenanceSuffix); ok {
		return Maintenance, unescape(name, id)
	}
	if id, ok := strings.CutSuffix(id, crashSuffix); ok {
		return Crash, unescape(name, id)
	}
	if id, ok := strings.CutSuffix(id, healthSuffix); ok {
		return Health, unescape(name, id)
	}
	if id, ok := strings.CutSuffix(id, retainedSuffix); ok {
		return Retained, unescape(name, id)
	}
	return Instance, unescape(name, id)
}

func parseRef(text string) Ref {
	name, id, _ := strings.Cut(text, "/")
	return unescape(name, id)
}

// unescape decodes an instance ID from a key, where "%2F" stands for a slash.
func unescape(name, id string) Ref {
	// Turn an unescaped slash into "%2f", which no valid ID contains. Otherwise the keys "a/b" and
	// "a%2Fb" would decode to the same ID.
	return Ref{name, strings.ReplaceAll(strings.ReplaceAll(id, "/", "%2f"), escapedSlash, "/")}
}
