package kv

import (
	"context"
	"net/netip"
	"unicode/utf8"
)

// Author describes who made a change. All members record the same author.
//
// Name and Message are text of the client. They can contain control characters, so escape them for display.
type Author struct {
	// User is the authenticated user or access token, see [Caller.User]. It is empty if the caller was not
	// authenticated. The store takes it from the caller of the request: [WithAuthor] ignores it.
	User string
	// Interface is the way by which the request arrived, for example [InterfaceHTTP]. It is empty if unknown.
	Interface string
	// Address is the IP address of the client, without a zone. It is the zero value if there is none, and in
	// results for callers without the right [ManageAuth].
	Address netip.Addr
	// Name is a name that the client states, such as "alice@laptop". It is not verified.
	Name string
	// Message is the reason for the change, as the client states it.
	Message string
	// Reverts is the revision that this change undoes, or 0. Restores is the revision to whose state this
	// change returns a range of keys, or 0. The client states both.
	Reverts, Restores Revision
	// Continues is the first revision of the undo or import to which this later transaction belongs, or 0. The client states it.
	Continues Revision
	// OverrideSchema exempts the change from all schemas. This needs the right [ManageCluster]. The history records it
	// as a separate [AdminChange], so the field is false in results.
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

// Check returns an error with the code [InvalidArgument] if a field of a is too long, not UTF-8, or negative.
// A store never rejects a write because of its author; it shortens the fields instead.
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

// authorContext is a context with an author. It needs only one memory allocation per request.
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

// WithAuthor returns a context whose changes of keys, users, members and settings have the author a. It
// replaces an earlier author. A server sets Interface and Address itself and ignores those of its clients.
// Without an author and a [Caller], a member records the interface [InterfaceEmbedded].
func WithAuthor(ctx context.Context, a Author) context.Context {
	a.User = ""
	return &authorContext{ctx, a}
}

// AuthorOf returns the author that [WithAuthor] has added to ctx, or nil. The result must not be modified.
func AuthorOf(ctx context.Context) *Author {
	a, _ := ctx.Value(authorKey{}).(*Author)
	return a
}
