// Package pasttime parses the times that users write for a moment in the past, such as 14:05,
// "yesterday 17:00", 1d or 2026-01-31. It rejects text that has two meanings.
package pasttime

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/text/duration"
)

// maxLength is the maximum length in bytes of a text that is parsed as a time.
const maxLength = 100

// The text of each of these errors is written to follow the prefix "invalid value X for Y: ".
var (
	errSyntax = errors.New("must be a duration before now, for example 90s or 1d, or a time, " +
		"for example 14:05, 'yesterday 17:00', '2026-01-31 12:00' or 2026-01-31T12:00:00Z")
	errNoZone = errors.New("must contain a time zone, as in 2026-01-31T12:00:00Z or 'yesterday 17:00 Europe/Paris'")
	// ErrFuture is wrapped by the error for a time after now.
	ErrFuture = errors.New("must be in the past")
)

// Moment is a moment in the past.
type Moment struct {
	Time time.Time
	// Relative is true if the text was a duration, which is then stored in Ago. Unlike Time, Ago
	// does not depend on this machine's clock.
	Relative bool
	Ago      time.Duration
}

// Parse converts a text such as "14:05" or "2d" to a moment. A date alone means the start of that
// day. A plain number means seconds ago, and "1d" is 24 hours.
//
// The location applies to times without a time zone. If it is nil, such times are an error.
func Parse(text string, now time.Time, local *time.Location) (Moment, error) {
	if len(text) > maxLength {
		return Moment{}, errSyntax
	}
	text = strings.Join(strings.Fields(text), " ")
	if ago, ok := parseAgo(text); ok {
		return Moment{Time: now.Add(-ago), Relative: true, Ago: ago}, nil
	}
	t, err := parseTime(text, now, local)
	return Moment{Time: t}, err
}

// Format returns t with its time zone. [Parse] accepts the result if it is given the location of t
// as the local time zone.
func Format(t time.Time) string {
	// With a rule such as TZ=UTC-3, the zone has the name UTC but another offset. Print the offset
	// instead of the name.
	if name, offset := t.Zone(); offset != 0 && (strings.EqualFold(name, "UTC") || strings.EqualFold(name, "GMT")) {
		return t.Format("2006-01-02 15:04:05 -07:00")
	}
	return t.Format("2006-01-02 15:04:05 MST")
}

func parseAgo(text string) (time.Duration, bool) {
	if strings.EqualFold(text, "now") {
		return 0, true
	}
	d, err := duration.ParseOrSeconds(strings.TrimSuffix(text, " ago"))
	return d, err == nil && !strings.ContainsAny(text, "+-")
}

// timePattern matches a time such as "yesterday 3:04:05.6 pm UTC". It captures the day, hour,
// minute, second, fraction of a second, am or pm, and time zone.
var timePattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)^(?:(today|yesterday|\d{1,4}[-/.]\d{1,2}[-/.]\d{1,4})(?:$|,? (?:at )?|T))?` +
		`(?:(\d{1,2})(?::(\d\d)(?::(\d\d)(?:[.,](\d+))?)?)?(?: ?([ap]m)\b)?)? ?([-+][\d:]+|[a-z][-+\w/]*)?$`)
})

func parseTime(text string, now time.Time, local *time.Location) (time.Time, error) {
	m := timePattern().FindStringSubmatch(text)
	if m == nil || m[1] == "" && m[2] == "" {
		return time.Time{}, errSyntax
	}
	sinceMidnight, err := parseClock(m[2], m[3], m[4], m[5], strings.ToLower(m[6]))
	if err != nil {
		return time.Time{}, err
	}
	zone, abbreviation, err := parseZone(m[7], local)
	if err != nil {
		return time.Time{}, err
	}
	day, err := parseDay(strings.ToLower(m[1]), now.In(zone))
	if err != nil {
		return time.Time{}, err
	}
	t, err := inZone(day.Add(sinceMidnight), zone, abbreviation)
	switch {
	case err != nil:
		return time.Time{}, err
	case t.After(now) && m[1] == "":
		return time.Time{}, fmt.Errorf("%w, but it is now %s; for the day before, write 'yesterday %s'", ErrFuture, Format(now.In(zone)), text)
	case t.After(now):
		return time.Time{}, fmt.Errorf("%w, but it is now %s", ErrFuture, Format(now.In(zone)))
	}
	return t, nil
}

// number returns the value of digits that a pattern has matched, or 0 for "".
func number(digits string) int {
	n, _ := strconv.Atoi(digits)
	return n
}

func parseClock(hour, minute, second, fraction, half string) (time.Duration, error) {
	h, m, s := number(hour), number(minute), number(second)
	switch {
	case hour != "" && minute == "" && half == "":
		return 0, errSyntax
	case h > 23 || m > 59 || s > 59 || half != "" && (h < 1 || h > 12):
		return 0, errors.New("this time of day does not exist")
	case half == "am":
		h %= 12
	case half == "pm":
		h = h%12 + 12
	}
	return time.Duration(h*3600+m*60+s)*time.Second + time.Duration(number((fraction + "000000000")[:9])), nil
}

// parseDay parses a date, "today" or "yesterday". It returns midnight of that day in UTC; the
// caller applies the real time zone later.
func parseDay(text string, now time.Time) (time.Time, error) {
	today := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, time.UTC)
	switch text {
	case "", "today":
		return today, nil
	case "yesterday":
		return today.AddDate(0, 0, -1), nil
	}
	parts := strings.FieldsFunc(text, func(r rune) bool { return r < '0' })
	year, month, day := number(parts[0]), number(parts[1]), number(parts[2])
	if len(parts[0]) != 4 {
		year, day = day, year
		switch {
		case len(parts[2]) != 4:
			return time.Time{}, errors.New("the date is ambiguous; write it as YEAR-MONTH-DAY, for example 2026-01-31")
		case month > 12:
			month, day = day, month
		case day <= 12 && day != month:
			return time.Time{}, fmt.Errorf("the date is ambiguous; write %04d-%02d-%02d or %04[1]d-%02[3]d-%02[2]d", year, month, day)
		}
	}
	t := time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC)
	if int(t.Month()) != month || t.Day() != day || year < 1900 {
		return time.Time{}, errors.New("this date does not exist or is before 1900")
	}
	return t, nil
}
