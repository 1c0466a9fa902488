package trust

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"net/url"
	"strings"
	"unicode"

	"github.com/concord-kv/concord/kv"
)

// NamePrefix starts the [kv.Caller.User] of a caller that has logged in through an external
// identity provider. TokenPrefix starts the token of such a login.
const NamePrefix, TokenPrefix = "oidc:", "concord_oidc_"

// Name returns the name of a caller that has logged in with a JWT: "oidc:ISSUER:SUBJECT <EMAIL>
// (KIND INSTANCE)". The part in parentheses names a Kubernetes pod, a CI job or a person. A
// person's name is not verified. An empty email or instance is omitted, together with its brackets.
func Name(issuer, subject, email, kind, instance string) string {
	name := NamePrefix + issuer + ":" + escape(subject)
	if email != "" {
		name += " <" + escape(email) + ">"
	}
	if instance != "" {
		name += " (" + kind + " " + escape(instance) + ")"
	}
	return name
}

// escape percent-encodes spaces, "%" and unprintable characters in the value of a JWT claim. [Name]
// joins several claims with spaces, so an unescaped value could imitate another claim.
func escape(text string) string {
	var out strings.Builder
	for _, r := range text {
		if r == '%' || r == ' ' || !unicode.IsPrint(r) {
			out.WriteString(url.PathEscape(string(r)))
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}

// Account removes the pod or CI job from a caller's [Name]. For example, "oidc:k8s:web (pod web-1)"
// becomes "oidc:k8s:web". All pods of one service account therefore share leases and limits.
func Account(name string) string {
	if strings.HasPrefix(name, NamePrefix) {
		name, _, _ = strings.Cut(name, " (")
	}
	return name
}

// Identity extracts "oidc:ISSUER:SUBJECT" from the name of an externally authenticated caller. This
// part of the name never changes, whereas the caller's email address can. For other names, Identity
// returns "".
func Identity(name string) (identity string) {
	if strings.HasPrefix(name, NamePrefix) {
		identity, _, _ = strings.Cut(name, " ")
	}
	return identity
}

// Selects reports whether a search text matches the [Name] of a caller that has logged in with a
// JWT. The text must equal the whole name, Account(name), Identity(name), or the email address in
// the name.
func Selects(text, name string) bool {
	identity, email, _ := strings.Cut(Account(name), " ")
	return Identity(name) != "" &&
		(text == name || text == Account(name) || text == identity || strings.EqualFold(email, "<"+escape(text)+">"))
}

// IsExternal reports whether a caller has logged in through an external identity provider.
func IsExternal(c *kv.Caller) bool {
	// Check AuthRevision too, because the name of an ordinary user can also start with
	// [NamePrefix]. For such a user, AuthRevision is not 0.
	return c.AuthRevision == 0 && strings.HasPrefix(c.User, NamePrefix)
}

// UserName returns a user's name as the history and reports show it. It adds "user:" to names that
// start with "token:", "oidc:" or "user:". Otherwise a user called "token:admin" would look like
// the token admin.
func UserName(name string) string {
	switch name[:strings.Index(name, ":")+1] {
	case "token:", "user:", NamePrefix:
		return "user:" + name
	}
	return name
}

// AuthorName returns the name under which a caller appears in the history and in reports. It
// returns "" if c is nil or anonymous.
func AuthorName(c *kv.Caller) string {
	switch {
	case c == nil:
		return ""
	case c.AuthRevision != 0: // only users have one
		return UserName(c.User)
	}
	return c.User
}

// LoginID returns the ID of a token that a client received by logging in through an external
// identity provider. ok is false if the token does not start with [TokenPrefix].
func LoginID(token string) (id kv.TokenID, ok bool) {
	return sha256.Sum256([]byte(token)), strings.HasPrefix(token, TokenPrefix)
}

// IsSecret reports whether text looks like a credential: an access token, a token from an external
// login, or a JWT. Such a text must not appear in any message.
func IsSecret(text string) bool {
	return strings.HasPrefix(text, kv.TokenPrefix) || strings.HasPrefix(text, TokenPrefix) || IsJWT(text)
}

// IsJWT reports whether text has the form of a signed JWT, whose first part encodes a JSON object.
func IsJWT(text string) bool {
	header, _, _ := strings.Cut(text, ".")
	decoded, err := base64.RawURLEncoding.DecodeString(header)
	return err == nil && strings.Count(text, ".") == 2 && bytes.Contains(decoded, []byte(`"alg"`))
}
