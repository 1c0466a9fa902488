package wire

import (
	"net/http"

	"github.com/concord-kv/concord/kv"
)

// CookieHeader must be present in a request, or the member ignores the login cookie. This blocks
// cross-site requests: pages of other sites cannot send the header, because members never allow it
// in a CORS preflight response.
const CookieHeader = "Concord-Cookie"

// loginPath must be directly below /v1, so that browsers send the login cookie to the whole API.
// The cookie has no Path attribute, so its path defaults to the parent of loginPath (RFC 6265,
// section 5.1.4). This default also works if a reverse proxy adds a path prefix.
const loginPath = "/v1/login"

// The endpoints for the login of a browser.
var (
	GetLoginPage = Endpoint[None, LoginPage]{
		Method: http.MethodGet, Path: loginPath, Public: true,
		Summary:     "Get the data that a login page shows.",
		Description: "The member reads its local state, and needs no quorum. Without the web console, all fields are empty.",
	}
	LogIn = Endpoint[Login, LoggedIn]{
		Method: http.MethodPost, Path: loginPath, Public: true,
		Summary: "Check a password or a token, and store the token in a cookie.",
		Description: `The cookie is HttpOnly and SameSite=Strict, and its name contains the ID of the cluster.
This request, and each request that uses the cookie, needs the header "` + CookieHeader + `: true".
A login with a password needs a quorum; a login with an access token does not.`,
		Example: `{"user": "alice", "password": "secret"}`,
	}
	LogOut = Endpoint[None, LoggedIn]{
		Method: http.MethodDelete, Path: loginPath, Public: true,
		Summary: "Delete the login cookie, and revoke its login token.",
		Description: `The request needs the header "` + CookieHeader + `: true". An access token or a JSON Web Token
remains valid. Without a quorum, a login token remains valid until it expires.`,
	}
	GetSelf = Endpoint[None, Self]{
		Method: http.MethodGet, Path: "/v1/auth/self",
		Summary:     "Get the name, the roles and the permissions of the caller.",
		Description: "The member reads its local state, and needs no quorum.",
	}
)

// LoginPage is the public description of a cluster.
type LoginPage struct {
	Cluster   string   `json:"cluster" doc:"The name of the cluster; may be empty."`
	Passwords bool     `json:"passwords" doc:"At least one user has a password."`
	Issuers   []string `json:"issuers,omitempty" doc:"The issuers for a login with a browser."`
}

// Login is the body of a login request. It contains either a user name and a password, or a token.
type Login struct {
	_        struct{} `doc:"Either user and password, or token."`
	User     string   `json:"user,omitempty" input:"zero"`
	Password string   `json:"password,omitempty" input:"zero"`
	Token    string   `json:"token,omitempty" input:"zero" doc:"An access token, a login code or a login token."`
}

// LoggedIn is the response to a login. It names the user or access token that the login cookie
// authenticates.
type LoggedIn struct {
	Name string `json:"name" doc:"The user, or token: and the name of the access token. Empty after a logout."`
}

// Self describes the caller of a request.
type Self struct {
	AuthEnabled bool         `json:"auth_enabled" doc:"If false, every caller has the role root."`
	Name        string       `json:"name" doc:"The user, or token: and the name of the access token. Empty while authentication is off."`
	Roles       []string     `json:"roles"`
	Permissions []Permission `json:"permissions" doc:"The permissions of all roles and of the token. Empty for the role root, which permits everything."`
}

// FromSelf returns the JSON form of a caller.
func FromSelf(authEnabled bool, name string, roles []string, permissions []kv.Permission) Self {
	return Self{AuthEnabled: authEnabled, Name: name, Roles: append([]string{}, roles...), Permissions: fromPermissions(permissions)}
}
