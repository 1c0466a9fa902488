package httpapi

import (
	"errors"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/text/pasttime"
	"github.com/concord-kv/concord/kv"
)

// PastTime parses text as a time in the past. name is the parameter or field that errors mention. A
// time must contain its time zone, because the member and the client can be in different zones.
func PastTime(name, text string) (pasttime.Moment, error) {
	now := time.Now()
	m, err := pasttime.Parse(text, now, nil)
	// In a query, the + of a time zone means a space unless the client has percent-encoded it.
	if space := strings.LastIndexByte(text, ' '); err != nil && space > 0 && strings.Trim(text[space+1:], "0123456789:") == "" {
		if repaired, again := pasttime.Parse(text[:space]+"+"+text[space+1:], now, nil); again == nil || errors.Is(again, pasttime.ErrFuture) {
			m, err = repaired, again
		}
	}
	switch {
	case errors.Is(err, pasttime.ErrFuture):
		return m, kv.WithNextStep(kv.Errorf(kv.OutOfRange, "the time of the parameter %q is in the future", name), "use an earlier time")
	case err != nil:
		return m, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "missing or invalid value of the parameter %q: %v", name, err),
			"write a duration before now, as in "+name+"=90s, or a time, as in "+name+"=2026-01-31T12:00:00Z")
	}
	return m, nil
}
