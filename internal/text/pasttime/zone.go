package pasttime

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// parseZone parses a time zone such as UTC, +02:00 or Europe/Berlin. Abbreviations such as CST are
// ambiguous, so it assumes that they mean the local zone. [inZone] verifies this later.
func parseZone(text string, local *time.Location) (zone *time.Location, abbreviation string, err error) {
	switch upper := strings.ToUpper(text); {
	case upper == "Z", upper == "UTC", upper == "GMT":
		return time.UTC, "", nil
	case strings.HasPrefix(text, "+"), strings.HasPrefix(text, "-"):
		for _, layout := range []string{"-07:00", "-0700", "-07"} {
			if t, err := time.Parse(layout, text); err == nil {
				_, offset := t.Zone()
				return time.FixedZone("", offset), "", nil
			}
		}
		return nil, "", unknownZone(text)
	case strings.Contains(text, "/"):
		if zone, err = time.LoadLocation(text); err != nil {
			return nil, "", unknownZone(text)
		}
		return zone, "", nil
	case local == nil && text == "":
		return nil, "", errNoZone
	case local == nil:
		return nil, "", unknownZone(text)
	}
	return local, text, nil
}

func unknownZone(text string) error {
	return fmt.Errorf("the time zone %s is unknown or ambiguous; write UTC, an offset such as +01:00, or a name such as Europe/Paris", text)
}

// inZone interprets a wall-clock date and time, passed as UTC, as a local time in the given zone.
func inZone(wall time.Time, zone *time.Location, abbreviation string) (time.Time, error) {
	var found []time.Time
	for _, near := range []time.Duration{-48 * time.Hour, 0, 48 * time.Hour} {
		_, offset := wall.Add(near).In(zone).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, actual := t.Zone(); actual == offset && !slices.ContainsFunc(found, t.Equal) {
			found = append(found, t)
		}
	}
	if len(found) == 0 {
		return time.Time{}, fmt.Errorf("%s does not exist in this time zone, because the clocks were set forward; write an earlier or later time",
			wall.Format("2006-01-02 15:04"))
	}
	// When daylight saving time ends, a local time can occur twice. An abbreviation such as CEST
	// selects one of the two.
	if abbreviation != "" {
		found = slices.DeleteFunc(found, func(t time.Time) bool { return !strings.EqualFold(t.Format("MST"), abbreviation) })
	}
	switch len(found) {
	case 0:
		return time.Time{}, unknownZone(abbreviation)
	case 1:
		return found[0], nil
	}
	return time.Time{}, fmt.Errorf("the time is ambiguous, because the clocks were set back; write %s or %s",
		found[0].Format(time.RFC3339), found[1].Format(time.RFC3339))
}
