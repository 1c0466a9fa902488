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

// NamePrefix starts the [kv.Caller.User] of a caller that has logged in through an external identity provider. TokenPrefix starts the token
// of such a login.
const NamePrefix, TokenPrefix = "oidc:", "concord_oidc_"

// Name returns the name of an externally authenticated caller: "oidc:ISSUER:SUBJECT <EMAIL> (KIND INSTANCE)". INSTANCE is the name of a
// Kubernetes pod, a CI job, or the unverified name of a person. If email or instance is empty, Name omits that part.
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

// escape escapes the text of a JWT claim, so that the claim cannot be mistaken for another part of a caller's name; see [Name].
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

// Account returns the name of a caller without the instance part, such as the pod; see [Name]. All pods of one service account therefore
// share leases and limits.
func Account(name string) string {
	if strings.HasPrefix(name, NamePrefix) {
		name, _, _ = strings.Cut(name, " (")
	}
	return name
}

// Identity returns "oidc:ISSUER:SUBJECT" for the name of an externally authenticated caller, and otherwise "". Unlike the email address,
// this identity never changes.
func Identity(name string) (identity string) {
	if strings.HasPrefix(name, NamePrefix) {
		identity, _, _ = strings.Cut(name, " ")
	}
	return identity
}

// Selects reports whether text identifies the externally authenticated caller with the given name. text must equal the whole name, its
// [Account], its [Identity] or its email address.
func Selects(text, name string) bool {
	identity, email, _ := strings.Cut(Account(name), " ")
	return Identity(name) != "" &&
		(text == name || text == Account(name) || text == identity || strings.EqualFold(email, "<"+escape(text)+">"))
}

// IsExternal reports whether a caller has an external login. The name alone is not enough, because the name of a user can also
// start with [NamePrefix]. Unlike an external login, a user has an auth revision.
func IsExternal(c *kv.Caller) bool {
	return c.AuthRevision == 0 && strings.HasPrefix(c.User, NamePrefix)
}

// UserName returns the name of a user in the history and in reports. A name that could be that of another kind of caller
// gets the prefix "user:". Otherwise the user "token:admin" could act under the verified name of that token.
func UserName(name string) string {
	switch name[:strings.Index(name, ":")+1] {
	case "token:", "user:", NamePrefix:
		return "user:" + name
	}
	return name
}

// AuthorName returns the name of any caller in the history and in reports, or "" if c is nil or anonymous.
func AuthorName(c *kv.Caller) string {
	switch {
	case c == nil:
		return ""
	case c.AuthRevision != 0: // only users have one
		return UserName(c.User)
	}
	return c.User
}

// LoginID returns the ID of the token of an external login. ok is false for any other text.
func LoginID(token string) (id kv.TokenID, ok bool) {
	return sha256.Sum256([]byte(token)), strings.HasPrefix(token, TokenPrefix)
}

// IsSecret reports whether text has the form of an access token, of the token of an external login, or of a JWT. Such a text must not
// appear in any message.
func IsSecret(text string) bool {
	return strings.HasPrefix(text, kv.TokenPrefix) || strings.HasPrefix(text, TokenPrefix) || IsJWT(text)
}

// IsJWT reports whether text has the form of a signed JWT, whose first part encodes a JSON object.
func IsJWT(text string) bool {
	header, _, _ := strings.Cut(text, ".")
	decoded, err := base64.RawURLEncoding.DecodeString(header)
	return err == nil && strings.Count(text, ".") == 2 && bytes.Contains(decoded, []byte(`"alg"`))
}
