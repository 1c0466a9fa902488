// Package wiring passes the functions of a member to a server, and to other code that receives only
// a [kv.Store].
//
// # Adding a function of a member
//
// Add a field to [Member], or a method to one of its interfaces. Implement the function in a part
// of package internal/member, and set a new field in the method Wiring of that package. Code that
// needs the function calls [Find]. If embedding programs need the function too, also declare a
// method on concord.Node.
//
// Do not extend [kv.Capabilities] or the interface serverMethods of package concord. They remain
// for released programs.
//
// # Wrappers
//
// A concord.Node offers its member directly, through a [Handle]. A program can also wrap the Node
// in its own store, which can hide methods, or change keys and values. For such a store, Find sends
// one read: the [Probe].
package wiring

import (
	"reflect"

	"github.com/concord-kv/concord/kv"
)

// Member contains the functions of a member.
type Member struct {
	kv.Capabilities
	// Access and Doctor are nil for a store that is not a cluster member.
	Access Access
	Doctor Doctor
	// Readers records which configuration each client application uses. It is nil if the store is
	// not a cluster member, or if a wrapper rewrites the keys or values of requests.
	Readers Readers
	// Hidden names the fields of Capabilities that are nil only because the store is a wrapper
	// around the member, and not the member itself.
	Hidden []string
}

// Source is a running member.
type Source interface {
	// Wiring returns all functions of the member.
	Wiring() Member
}

// Handle is embedded in a public type that contains a cluster member. It lets [Find] reach this
// member although the type has no exported method for that purpose.
type Handle struct {
	owner  kv.Store
	source Source
}

// NewHandle returns a Handle that lets [Find] reach the cluster member behind a store. The store
// must:
//   - be a pointer
//   - embed the Handle
//   - pass keys and values to the member unchanged
func NewHandle(owner kv.Store, source Source) Handle { return Handle{owner: owner, source: source} }

func (h Handle) wiringHandle() Handle { return h }

// offeredBy returns the member that the store exposes through its embedded [Handle]. It returns nil
// if there is no Handle, or if the Handle was created for another store.
func offeredBy(store kv.Store) *Member {
	holder, ok := store.(interface{ wiringHandle() Handle })
	if !ok {
		return nil
	}
	h := holder.wiringHandle()
	if h.owner != store { // a wrapper that embeds the owner inherits its Handle, but can change keys
		return nil
	}
	return new(h.source.Wiring())
}

// memberBehind finds the member behind a store, which may be wrapped by other stores. It returns
// nil if there is no member. The second result is true if no wrapper modifies keys or values.
func memberBehind(store kv.Store) (_ *Member, unchanged bool) {
	if store == nil {
		return nil, false
	}
	if m := offeredBy(store); m != nil {
		return m, true
	}
	return sendProbe(store)
}

// Find returns the optional capabilities of a store. The store is a cluster member, or a wrapper
// around a member.
//
// For a wrapper, Find omits capabilities that would not work. For example, it omits quotas if the
// wrapper adds a prefix to all keys. Find may read one key to identify the wrapped member; see
// [Probe].
func Find(store kv.Store, cluster kv.Cluster) Member {
	declared := kv.CapabilitiesOf(store, cluster)
	all, unchanged := memberBehind(store)
	if all == nil {
		all = &Member{Capabilities: declared}
	}
	m := *all
	m.Capabilities = declared
	// A wrapper may rewrite keys, for example by adding a prefix. Drop the features that would
	// bypass the wrapper and so use the wrong keys.
	if !unchanged && m.Owner != any(store) {
		m.History = nil
		m.Quotas = nil
		m.Schemas = nil
	}
	if !unchanged {
		m.Readers = nil
	}
	if m.TokenLimits == nil { // a wrapper cannot lift the limits that the cluster stores
		m.TokenLimits = all.TokenLimits
	}
	if m.ReportCallers == nil {
		m.ReportCallers = all.ReportCallers
	}
	m.Hidden = hiddenFields(all.Capabilities, m.Capabilities)
	return m
}

// hiddenFields returns the names of the capabilities that are set in all, but nil in
// available.
func hiddenFields(all, available kv.Capabilities) (names []string) {
	// Never report Owner, CallbackWatcher and KeepAliveMany as hidden, because clients notice no
	// difference if they are missing.
	all.Owner = nil
	all.CallbackWatcher = nil
	all.KeepAliveMany = nil
	for field, value := range reflect.ValueOf(all).Fields() {
		if !value.IsNil() && reflect.ValueOf(available).FieldByIndex(field.Index).IsNil() {
			names = append(names, field.Name)
		}
	}
	return names
}
