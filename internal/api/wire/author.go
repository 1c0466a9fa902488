package wire

import (
	"net/url"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// In these HTTP and gRPC headers, a client says who makes a change and why. The values can be
// percent-encoded, because gRPC accepts only ASCII.
const (
	AuthorHeader    = "concord-author"
	MessageHeader   = "concord-message"
	RevertsHeader   = "concord-reverts"
	RestoresHeader  = "concord-restores"
	ContinuesHeader = "concord-continues"
	OverrideHeader  = "concord-override-schema"
)

// AuthorHeaders returns the request headers in which a client says who makes a change and why. It
// returns nil if there is nothing to send.
func AuthorHeaders(a *kv.Author) map[string]string {
	if !HasStatedFields(a) {
		return nil
	}
	h := make(map[string]string, 2)
	if a.Name != "" {
		h[AuthorHeader] = url.PathEscape(shortened(a.Name, kv.MaxAuthorName))
	}
	if a.Message != "" {
		h[MessageHeader] = url.PathEscape(shortened(a.Message, kv.MaxAuthorMessage))
	}
	if a.Reverts > 0 {
		h[RevertsHeader] = strconv.FormatInt(int64(a.Reverts), 10)
	}
	if a.Restores > 0 {
		h[RestoresHeader] = strconv.FormatInt(int64(a.Restores), 10)
	}
	if a.Continues > 0 {
		h[ContinuesHeader] = strconv.FormatInt(int64(a.Continues), 10)
	}
	if a.OverrideSchema {
		h[OverrideHeader] = "true"
	}
	return h
}

// HasStatedFields reports whether the client has supplied any details about its change, such as a
// name or a message. It returns false for nil.
func HasStatedFields(a *kv.Author) bool {
	return a != nil && (a.Name != "" || a.Message != "" || a.Reverts != 0 || a.Restores != 0 || a.Continues != 0 || a.OverrideSchema)
}

// StatedAuthor reads the request headers in which a client says who makes a change and why. Invalid
// headers are repaired or ignored, so they never make a write fail.
func StatedAuthor(header func(name string) []string) kv.Author {
	text := func(name string, limit int) string {
		values := header(name)
		if len(values) == 0 {
			return ""
		}
		decoded, err := url.PathUnescape(values[0])
		if err != nil { // as in "100% done"
			decoded = values[0]
		}
		return shortened(decoded, limit)
	}
	revision := func(name string) kv.Revision {
		if digits := text(name, 20); digits != "" {
			if n, err := strconv.ParseUint(digits, 10, 63); err == nil {
				return kv.Revision(n)
			}
		}
		return 0
	}
	return kv.Author{
		Name: text(AuthorHeader, kv.MaxAuthorName), Message: text(MessageHeader, kv.MaxAuthorMessage),
		Reverts: revision(RevertsHeader), Restores: revision(RestoresHeader), Continues: revision(ContinuesHeader),
		OverrideSchema: strings.EqualFold(text(OverrideHeader, 5), "true"),
	}
}

// shortened replaces invalid UTF-8 in text, and cuts the result to at most limit bytes without
// splitting a character.
func shortened(text string, limit int) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) > limit {
		return strings.ToValidUTF8(text[:limit], "")
	}
	return text
}
