package wire

import (
	"net/http"

	"github.com/concord-kv/concord/kv"
)

// The endpoints that list users and roles.
var (
	ListUsers = Endpoint[None, Users]{
		Method: http.MethodGet, Path: "/v1/auth/users", Right: kv.ManageAuth,
		Summary: "List the users with their roles.",
	}
	ListRoles = Endpoint[None, Roles]{
		Method: http.MethodGet, Path: "/v1/auth/roles", Right: kv.ManageAuth,
		Summary: "List the roles with their permissions.",
	}
	ListReaders = Endpoint[None, Readers]{
		Method: http.MethodGet, Path: "/v1/auth/readers", Right: kv.ManageAuth,
		Summary:     "List the users, access tokens and rules of issuers that may read or write a key.",
		Description: "While authentication is off, every client may also read and write the key.",
		Params:      []Param{{Name: "key", Required: true, Description: "The key. It need not exist."}},
	}
)

// Users is a list of users.
type Users struct {
	Users []User `json:"users"`
}

// User is a user without its password.
type User struct {
	Name       string   `json:"name"`
	Roles      []string `json:"roles"`
	NoPassword bool     `json:"no_password" doc:"Whether the user can log in only with a certificate."`
}

// Roles is a list of roles.
type Roles struct {
	Roles []Role `json:"roles"`
}

// Role is a named set of permissions.
type Role struct {
	Name        string       `json:"name"`
	Permissions []Permission `json:"permissions" doc:"The role root permits everything, whatever this list contains."`
}

// FromRole returns the JSON form of a role.
func FromRole(r *kv.AuthRole) Role {
	return Role{Name: r.Name, Permissions: fromPermissions(r.Permissions)}
}

// Readers lists the callers with access to a key.
type Readers struct {
	Readers []Reader `json:"readers"`
}

// Reader describes who has access to a key: a user, an access token, or a rule that grants roles to
// OpenID Connect logins.
type Reader struct {
	Kind   string   `json:"kind" schema:"enum: [user, token, rule]"`
	Name   string   `json:"name" doc:"The name, or the ID of a token without a name."`
	Access string   `json:"access" schema:"enum: [read, write, readwrite]"`
	Roles  []string `json:"roles" doc:"The roles that permit the access; empty if only a permission of the token itself does."`
}
