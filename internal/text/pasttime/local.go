package pasttime

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
	"time"
)

// ParseLocal is like [Parse] for the current time and the zone of [Local]. If this zone is unknown,
// a time that needs it is an error.
func ParseLocal(text string) (Moment, error) {
	zone, unknown := Local()
	m, err := Parse(text, time.Now(), zone)
	if errors.Is(err, errNoZone) {
		return m, unknown
	}
	return m, err
}

// Local returns the local time zone. It supports POSIX rules in the variable TZ, such as
// CET-1CEST,M3.5.0,M10.5.0/3. If TZ is invalid, it returns nil and an error. [time.Local] silently
// uses UTC in both cases.
func Local() (*time.Location, error) {
	if runtime.GOOS == "windows" || time.Local.String() != "UTC" { // Windows does not use TZ
		return time.Local, nil
	}
	return unloadedZone(os.Getenv("TZ"))
}

// unloadedZone interprets a value of the environment variable TZ for which Go has found no zone
// file. It accepts aliases of UTC, such as "GMT", and POSIX rules, such as "CET-1".
func unloadedZone(tz string) (*time.Location, error) {
	switch strings.TrimPrefix(strings.ToUpper(strings.TrimPrefix(tz, ":")), "ETC/") {
	case "", "UTC", "GMT", "/ETC/LOCALTIME":
		return time.UTC, nil
	}
	if regexp.MustCompile(`^([A-Za-z]{3,}|<[-+0-9A-Za-z]{3,}>)[-+]?\d`).MatchString(tz) {
		// tz looks like a POSIX time zone rule, such as "CET-1". Package time parses such rules
		// only inside a zone file (RFC 8536), so wrap tz in a minimal file. If the rule is invalid,
		// the file's fallback zone "?" applies.
		part := "TZif3" + strings.Repeat("\x00", 15+4*4) + "\x00\x00\x00\x01\x00\x00\x00\x02" + "\x00\x00\x00\x00\x00\x00?\x00"
		zone, err := time.LoadLocationFromTZData(tz, []byte(part+part+"\n"+tz+"\n"))
		if err == nil && time.Unix(0, 0).In(zone).Format("MST") != "?" {
			return zone, nil
		}
	}
	return nil, fmt.Errorf("the local time zone is unknown, because TZ=%q is misspelled or the time zone database (tzdata) is not "+
		"installed; correct this, or add the zone to the time, as in '14:05 +01:00'", tz)
}
