// Package wiring passes the functions of a member to a server, and to other code that receives only a [kv.Store].
//
// # Adding a function of a member
//
// Add a field to [Member], or a method to one of its interfaces. Implement the function in a part of package
// internal/member, and set a new field in the method Wiring of that package. Code that needs the function calls [Find].
// If embedding programs need the function too, also declare a method on concord.Node.
//
// Do not extend [kv.Capabilities] or the interface serverMethods of package concord. They remain for released programs.
//
// # Wrappers
//
// A concord.Node offers its member directly, through a [Handle]. A program can also wrap the Node in its own store, which
// can hide methods, or change keys and values. For such a store, Find sends one read: the [Probe].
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
	// Readers stores the reports of programs about the configuration that they use. It is nil if the store is not a cluster member, or is a
	// wrapper that changes keys.
	Readers kv.ReaderRegistry
	// Hidden names the fields of Capabilities that the member supports, but that are nil because the store is a wrapper around the member.
	Hidden []string
}

// Source is a running member.
type Source interface {
	// Wiring returns all functions of the member.
	Wiring() Member
}

// Handle is embedded in a public type that contains a cluster member. It lets [Find] reach this member although the type has no exported
// method for that purpose.
type Handle struct {
	owner  kv.Store
	source Source
}

// NewHandle returns the Handle that owner embeds. owner must be a pointer, and must pass keys and values unchanged.
func NewHandle(owner kv.Store, source Source) Handle { return Handle{owner: owner, source: source} }

func (h Handle) wiringHandle() Handle { return h }

// offeredBy returns the member to which the [Handle] in store refers. It returns nil if store has no Handle, or only inherits one from a
// store that it wraps.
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

// memberBehind returns the member that store is or wraps, or nil. It also reports whether store passes keys and values on unchanged.
func memberBehind(store kv.Store) (_ *Member, unchanged bool) {
	if store == nil {
		return nil, false
	}
	if m := offeredBy(store); m != nil {
		return m, true
	}
	return sendProbe(store)
}

// Find returns the optional capabilities of the cluster member that store is or wraps. It omits those that a wrapper makes unusable, for
// example by changing keys. If store does not give direct access to its member, Find reads one key through store to discover the member;
// see [Probe].
func Find(store kv.Store, cluster kv.Cluster) Member {
	declared := kv.CapabilitiesOf(store, cluster)
	all, unchanged := memberBehind(store)
	if all == nil {
		all = &Member{Capabilities: declared}
	}
	m := *all
	m.Capabilities = declared
	// History, Quotas and Schemas take key names and bypass the wrapper, so remove them if the wrapper changes keys. Keep them
	// if the wrapper declares its own capabilities.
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

// hiddenFields returns the names of the fields that are set in all and nil in available.
func hiddenFields(all, available kv.Capabilities) (names []string) {
	// Do not list these fields, because their absence makes no visible difference to clients.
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
