package clierr

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"strings"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// HintFor returns advice that tells the user what to do about err, or "" if there is none.
func HintFor(err error) string {
	if own, ok := usererr.Hint(err); ok {
		// Put the hint about the quota first, because repeating the command cannot succeed while
		// the quota is exceeded.
		if errors.Is(err, kv.ErrQuotaExceeded) {
			return findHint(err).text + " " + own
		}
		return own
	}
	if usererr.IsUsage(err) {
		return cmp.Or(usererr.UsageHint(err), "Run the command with --help for a description of its flags and arguments.")
	}
	h := findHint(err)
	general, _ := wire.Advice(err) // the general advice, which the HTTP API sends for an error without a next step of its own
	denied := kv.CodeOf(err) == kv.PermissionDenied || kv.CodeOf(err) == kv.Unauthenticated
	switch next := kv.NextStep(err); {
	case next != "" && h.always:
		return toSentence(next) + " " + h.text
	case next != "" && next != general && !denied:
		return toSentence(next)
	case h.text == "" && general != "":
		return toSentence(general)
	case h.is == fs.ErrPermission && errors.As(err, new(*net.OpError)):
		return "This user cannot listen on ports below 1024. Specify a higher port."
	}
	p, ok := errors.AsType[*profileError](err)
	if !ok {
		return h.text
	}
	// If none of the profile's addresses was reachable, give a general hint. A hint about one
	// address could mislead, because that address may now belong to another server.
	if h.profile == "" && errors.Is(err, client.ErrUnreachable) {
		h.profile = noMemberProfileHint
	}
	return cmp.Or(strings.ReplaceAll(h.profile, "PROFILE", quote.Shell(p.name)), h.text)
}

func findHint(err error) hint {
	for _, h := range hints {
		matchesError := h.is == nil || posix.IsError(err, h.is)
		matchesCode := h.code == 0 || h.code == kv.CodeOf(err)
		if matchesError && matchesCode {
			return h
		}
	}
	return hint{}
}

// ProfileError adds the name of a profile to err. [HintFor] then returns the hints that are meant
// for commands that use a profile.
func ProfileError(name string, err error) error { return &profileError{name, err} }

type profileError struct {
	name string
	err  error
}

func (e *profileError) Error() string { return "profile " + e.name + ": " + e.err.Error() }
func (e *profileError) Unwrap() error { return e.err }

func toSentence(text string) string {
	text = strings.TrimSuffix(text, ".") + "."
	return strings.ToUpper(text[:1]) + text[1:]
}
