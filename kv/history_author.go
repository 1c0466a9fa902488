package kv

import (
	"context"
	"net/netip"
	"unicode/utf8"
)

// Author describes who made a change. All members record the same author.
//
// Name and Message are free text that the client supplies. They can contain control characters, so
// escape them for display.
type Author struct {
	// User is the authenticated user or access token, see [Caller.User]. It is empty if the caller
	// was not authenticated. The store takes it from the caller of the request: [WithAuthor]
	// ignores it.
	User string
	// Interface names the API through which the request arrived, for example [InterfaceHTTP]. It is
	// empty if unknown.
	Interface string
	// Address is the client's IP address without an IPv6 zone, or zero if the client has no IP
	// address. History queries return it only to callers with the [ManageAuth] privilege.
	Address netip.Addr
	// Name is a name that the client states, such as "alice@laptop". It is not verified.
	Name string
	// Message is the reason for the change, as the client states it.
	Message string
	// Reverts and Restores describe an undo. Reverts is the revision that was undone. Restores is
	// the earlier revision to which a range of keys was reset. Each is 0 if it does not apply. The
	// client supplies both values.
	Reverts, Restores Revision
	// Continues links the transactions of an undo or import that needs several. The client leaves
	// it 0 in the first transaction. In the others, it sets it to the revision of the first.
	Continues Revision
	// OverrideSchema lets the write succeed even if it violates a schema. The caller needs the
	// [ManageCluster] right.
	//
	// In the results of history queries, the field is always false. The history shows the override
	// as a separate [AdminChange] instead.
	OverrideSchema bool
}

// Values of [Author.Interface]. Later versions can add values.
const (
	// InterfaceCluster: the cluster itself made the change, for example because a lease expired.
	InterfaceCluster = "cluster"
	// InterfaceEmbedded: the program that embeds the member made the change.
	InterfaceEmbedded = "embedded"
	// InterfaceGRPC: the gRPC API of etcd, which package client also uses.
	InterfaceGRPC = "grpc"
	// InterfaceGateway: the JSON gateway of the etcd API.
	InterfaceGateway = "gateway"
	// InterfaceHTTP: Concord's HTTP API.
	InterfaceHTTP = "http"
	// InterfaceConsole: the web console.
	InterfaceConsole = "console"
)

// The maximum lengths of the fields of an [Author], in bytes.
const (
	MaxAuthorInterface = 16
	MaxAuthorName      = 128
	MaxAuthorMessage   = 1024
)

// Check returns an [InvalidArgument] error if a text in the Author is too long or not UTF-8, or if
// a revision in it is negative. A store is more lenient: it shortens the texts, and never rejects a
// write because of the Author.
func (a Author) Check() error {
	for _, f := range [...]struct {
		name, text string
		limit      int
	}{{"interface", a.Interface, MaxAuthorInterface}, {"author name", a.Name, MaxAuthorName}, {"message", a.Message, MaxAuthorMessage}} {
		if len(f.text) > f.limit {
			return Errorf(InvalidArgument, "the %s is too long: %d bytes, at most %d are allowed", f.name, len(f.text), f.limit)
		}
		if !utf8.ValidString(f.text) {
			return Errorf(InvalidArgument, "the %s is not valid UTF-8", f.name)
		}
	}
	if a.Reverts < 0 || a.Restores < 0 {
		return Errorf(InvalidArgument, "the reverted or restored revision must not be negative")
	}
	return nil
}

type authorKey struct{}

// authorContext is a context that says who is making a change; see [WithAuthor]. It stores the
// [Author] by value, so that a request needs only one allocation.
type authorContext struct {
	context.Context
	author Author
}

func (c *authorContext) Value(key any) any {
	if key == (authorKey{}) {
		return &c.author
	}
	return c.Context.Value(key)
}

// WithAuthor returns a context that tells the store who is making a change. The store records this
// [Author] with changes of keys, users, members and settings. It replaces any Author already in
// ctx.
//
// Network clients cannot choose [Author.Interface] or [Author.Address]; the server sets both. A
// change without an Author or a [Caller] is recorded as coming from [InterfaceEmbedded].
func WithAuthor(ctx context.Context, a Author) context.Context {
	a.User = ""
	return &authorContext{ctx, a}
}

// AuthorOf returns who is making a change, as set by [WithAuthor], or nil. The result must not be
// modified.
func AuthorOf(ctx context.Context) *Author {
	a, _ := ctx.Value(authorKey{}).(*Author)
	return a
}
