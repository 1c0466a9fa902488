package httpapi

import (
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/internal/text/spelling"
	"github.com/concord-kv/concord/kv"
)

// Params contains the query parameters of a request. After the first invalid value, Err
// returns an error that describes it.
type Params struct {
	values url.Values
	err    error
}

func parseParams(query string, route *Route) (p Params, err error) {
	if query == "" {
		return p, nil
	}
	if p.values, err = url.ParseQuery(query); err != nil && !route.Lenient {
		return p, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "invalid query: %w", err),
			"percent-encode special characters, as in %26 for & and %3B for ;")
	}
	if route.Lenient {
		return p, nil
	}
	for name := range p.values { // the order does not matter: each unknown name is an error
		if !slices.Contains(route.Params, name) {
			return p, diagnosis.WithPublicCause(unknownParam(name, route), "they have an unknown query parameter", "")
		}
	}
	return p, nil
}

func unknownParam(name string, route *Route) error {
	err := kv.Errorf(kv.InvalidArgument, "unknown parameter %q of %s %s; nothing was done", shorten(name), route.Method, route.Path)
	if len(route.Params) == 0 {
		return kv.WithNextStep(err, "remove it: this route has no parameters")
	}
	closest, least := "", math.MaxInt
	for _, known := range route.Params {
		if d := spelling.Distance(known, strings.ToLower(shorten(name))); d < least {
			closest, least = known, d
		}
	}
	if least <= max(1, len(closest)/2) {
		return kv.WithNextStep(err, "use "+closest)
	}
	return kv.WithNextStep(err, "use one of: "+strings.Join(route.Params, ", "))
}

// maxShown is the maximum number of bytes of a client's text that an error contains.
const maxShown = 64

func shorten(text string) string {
	if len(text) > maxShown {
		return strings.ToValidUTF8(text[:maxShown], "") + "…"
	}
	return text
}

// Has reports whether the request has a parameter.
func (p *Params) Has(name string) bool { return p.values.Has(name) }

// All returns all values of a parameter that can be repeated.
func (p *Params) All(name string) []string { return p.values[name] }

// Text returns the value of a request parameter, or "" if it is absent. If the parameter is present
// but empty, Text records an error in p, because the client has probably used an unset variable.
func (p *Params) Text(name string) string {
	text := p.TextOrEmpty(name)
	if text == "" && p.Has(name) {
		p.fail(kv.Errorf(kv.InvalidArgument, "the parameter %s is empty; nothing was done", name), "set a value, or omit the parameter")
	}
	return text
}

// TextOrEmpty returns the value of a parameter. Unlike [Params.Text], it accepts an empty value,
// such as an empty key prefix.
func (p *Params) TextOrEmpty(name string) string {
	all := p.values[name]
	if len(all) > 1 {
		p.fail(kv.Errorf(kv.InvalidArgument, "the parameter %s is set %d times; nothing was done", name, len(all)), "set it once")
	}
	if len(all) == 0 {
		return ""
	}
	return all[0]
}

// Number parses the named parameter as an integer >= 0. It returns 0 if the request does not have
// the parameter.
func (p *Params) Number(name string) int64 {
	text := p.TextOrEmpty(name)
	if !p.Has(name) {
		return 0
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		p.invalid(name, text, "write a number that is not negative, as in "+name+"=17")
		return 0
	}
	return n
}

// Positive is like [Params.Number], but also rejects the value 0. It returns 0 if the request does
// not have the parameter.
func (p *Params) Positive(name string) int64 {
	n := p.Number(name)
	if n == 0 && p.Has(name) {
		p.invalid(name, "0", "write a positive number, or omit the parameter")
	}
	return n
}

// Duration returns the value of a parameter such as ttl=30s. A number without a unit means seconds,
// as in the command line. Duration returns 0 if the request does not have the parameter.
func (p *Params) Duration(name string) time.Duration {
	text := p.TextOrEmpty(name)
	if !p.Has(name) {
		return 0
	}
	d, err := duration.ParseOrSeconds(text)
	if err != nil || d < time.Millisecond {
		p.invalid(name, text, "write a number with a unit (ms, s, m, h or d), as in "+name+"=30s")
		return 0
	}
	return d
}

// Flag returns the value of a boolean query parameter. Both ?keys-only and ?keys-only=true give
// true. A missing parameter and ?keys-only=false give false. The value is case-insensitive.
func (p *Params) Flag(name string) bool {
	switch text := p.TextOrEmpty(name); strings.ToLower(text) {
	case "", "true":
		return p.Has(name)
	case "false":
	default:
		p.invalid(name, text, "write "+name+" without a value, or true or false")
	}
	return false
}

// Lease returns the value of a parameter that is a lease ID, or 0 if the request does not have the
// parameter.
func (p *Params) Lease(name string) kv.LeaseID {
	id, err := strconv.ParseInt(p.TextOrEmpty(name), 16, 64)
	if p.Has(name) && (err != nil || id <= 0) {
		p.fail(kv.Errorf(kv.InvalidArgument, "the parameter %s is not a lease ID; nothing was done", name),
			"write a hexadecimal number from 1 to 7fffffffffffffff, as in "+name+"=694d")
		return 0
	}
	return kv.LeaseID(id)
}

// Require records an error if the parameter called name is missing or empty. Err returns this
// error.
func (p *Params) Require(name, example string) {
	if p.TextOrEmpty(name) == "" {
		p.fail(kv.Errorf(kv.InvalidArgument, "the parameter %s is missing; nothing was done", name), "add it, as in "+name+"="+example)
	}
}

// Exclude records an error if the request combines the first of the given parameters with any of
// the others.
func (p *Params) Exclude(name string, others ...string) {
	for _, other := range others {
		if p.Has(name) && p.Has(other) {
			p.fail(kv.Errorf(kv.InvalidArgument, "the parameters %q and %q cannot be combined; nothing was done", name, other),
				"remove one of them")
		}
	}
}

func (p *Params) invalid(name, text, next string) {
	err := kv.Errorf(kv.InvalidArgument, "invalid value %q of the parameter %s; nothing was done", shorten(text), name)
	p.fail(diagnosis.WithPublicCause(err, "the parameter "+name+" has an invalid value", ""), next)
}

func (p *Params) fail(err error, next string) {
	if p.err == nil {
		p.err = kv.WithNextStep(err, next)
	}
}

// Err returns the error for the first invalid value, or nil.
func (p *Params) Err() error { return p.err }
