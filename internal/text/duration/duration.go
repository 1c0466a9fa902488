// Package duration parses the durations that users write in flags, settings, requests and
// configuration values.
package duration

import (
	"errors"
	"math"
	"strings"
	"time"
	"unicode"
)

// ErrSyntax is the error for an invalid duration. Its text is meant to follow "invalid value X for
// Y: ". It does not contain the value, which can be a secret.
var ErrSyntax = errors.New("must be a duration, for example 500ms, 30s, 5m or 7d")

const digits = "0123456789."

// Parse accepts the syntax of [time.ParseDuration], and also days of 24 hours (1d12h), weeks (2w),
// and units as words (90 minutes).
func Parse(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	rest, negative := strings.CutPrefix(text, "-")
	var total time.Duration
	for more := true; more; more = rest != "" {
		afterNumber := strings.TrimLeft(rest, digits)
		number, word := rest[:len(rest)-len(afterNumber)], strings.TrimPrefix(afterNumber, " ")
		afterWord := strings.TrimLeftFunc(word, unicode.IsLetter)
		unit, factor := unitOf(word[:len(word)-len(afterWord)])
		part, err := time.ParseDuration(number + unit)
		if err != nil || factor == 0 || part > (math.MaxInt64-total)/factor {
			return 0, ErrSyntax
		}
		total, rest = total+part*factor, strings.TrimPrefix(afterWord, " ")
	}
	if negative {
		return -total, nil
	}
	return total, nil
}

// ParseOrSeconds is like [Parse], but a number without a unit means seconds, as in etcd's TTLs.
func ParseOrSeconds(text string) (time.Duration, error) {
	if strings.Trim(text, "+-"+digits) == "" {
		text += "s"
	}
	return Parse(text)
}

// unitOf converts the name of a time unit to a unit that package time knows. For example, "days"
// gives ("h", 24). The factor is 0 for an unknown name.
func unitOf(word string) (unit string, factor time.Duration) {
	if word == "M" { // rejected, because it could mean minutes or months
		return "", 0
	}
	switch word = strings.ToLower(word); word {
	case "ns", "us", "µs", "μs", "ms":
		return word, 1
	case "s", "sec", "second", "seconds", "m", "min", "minute", "minutes", "h", "hour", "hours":
		return word[:1], 1
	case "d", "day", "days":
		return "h", 24
	case "w", "week", "weeks":
		return "h", 7 * 24
	}
	return "", 0
}

// Value is a duration that can be used as a command-line flag. It accepts the same syntax as
// [Parse].
type Value time.Duration

// Flag sets *p to initial, and returns a flag value that changes *p.
func Flag(p *time.Duration, initial time.Duration) *Value {
	*p = initial
	return (*Value)(p)
}

func (v *Value) Set(text string) error {
	d, err := Parse(text)
	*v = Value(d)
	return err
}

// String formats the duration. For zero, it returns "0" instead of "0s", because the help text of a
// flag would show "0s" as a default.
func (v *Value) String() string {
	if *v == 0 {
		return "0"
	}
	return time.Duration(*v).String()
}

func (v *Value) Type() string { return "duration" }
