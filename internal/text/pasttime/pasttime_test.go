package pasttime

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func paris(t testing.TB) (now time.Time, zone *time.Location) {
	zone, err := time.LoadLocation("Europe/Paris")
	if err != nil {
		t.Fatal(err)
	}
	return time.Date(2026, 10, 26, 15, 0, 0, 0, zone), zone // the day after the end of daylight saving time
}

var valid = map[string]string{
	"now": "2026-10-26T14:00:00Z", "0": "2026-10-26T14:00:00Z", "90": "2026-10-26T13:58:30Z", "1.5": "2026-10-26T13:59:58.5Z",
	"1h30m": "2026-10-26T12:30:00Z", "250ms": "2026-10-26T13:59:59.75Z", "1d": "2026-10-25T14:00:00Z", "2d": "2026-10-24T14:00:00Z",
	"1w 1d": "2026-10-18T14:00:00Z", "2 Hours ago": "2026-10-26T12:00:00Z",
	"14:05": "2026-10-26T13:05:00Z", " 9:05:07\r\n": "2026-10-26T08:05:07Z", "2pm": "2026-10-26T13:00:00Z",
	"12:30 AM": "2026-10-25T23:30:00Z", "12:30\u202fPM": "2026-10-26T11:30:00Z", "13:05 UTC": "2026-10-26T13:05:00Z",
	"today": "2026-10-25T23:00:00Z", "yesterday": "2026-10-24T22:00:00Z", "yesterday 17:00": "2026-10-25T16:00:00Z",
	"Yesterday at 1:00": "2026-10-24T23:00:00Z", "yesterday 02:30 CEST": "2026-10-25T00:30:00Z",
	"yesterday 02:30 cet": "2026-10-25T01:30:00Z", "yesterday UTC": "2026-10-25T00:00:00Z",
	"01:00 Pacific/Auckland": "2026-10-26T12:00:00Z", "8:00 America/New_York": "2026-10-26T12:00:00Z",
	"2026-01-31": "2026-01-30T23:00:00Z", "2026/1/2": "2026-01-01T23:00:00Z", "2026-01-31 12:00": "2026-01-31T11:00:00Z",
	"2026-01-31T12:00:01": "2026-01-31T11:00:01Z", "2026-01-31t12:00:00.25z": "2026-01-31T12:00:00.25Z",
	"2026-01-31T12:00:00-05:00": "2026-01-31T17:00:00Z", "2026-01-31 12:00:00 +0545": "2026-01-31T06:15:00Z",
	"31.01.2026": "2026-01-30T23:00:00Z", "1/31/2026, 5:00 PM": "2026-01-31T16:00:00Z", "02/02/2026": "2026-02-01T23:00:00Z",
}

var invalid = map[string]string{
	"": "must be a duration", "soon": "must be a duration", "-5m": "must be a duration", "+5m": "must be a duration",
	"1h30": "must be a duration", "1y": "must be a duration", "99999999d": "must be a duration", "yesterday 17": "must be a duration",
	"1M": "must be a duration", "01/02/2026": "write 2026-02-01 or 2026-01-02", "26-01-02": "ambiguous", "13/01/26": "ambiguous",
	"2026-02-30": "does not exist", "2026-13-01": "does not exist", "24:00": "does not exist", "13pm": "does not exist",
	"2026-03-29 02:30": "set forward", "yesterday 02:30": "write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00",
	"15:01": "write 'yesterday 15:01'", "2027-01-01": "must be in the past", "14:05 CEST": "time zone CEST",
	"14:05 IST": "time zone IST", "14:05 Mars/Olympus": "time zone", "14:05 +1": "time zone",
}

func TestParse(t *testing.T) {
	now, zone := paris(t)
	for text, want := range valid {
		if m, err := Parse(text, now, zone); err != nil || m.Time.UTC().Format(time.RFC3339Nano) != want {
			t.Errorf("%q: got %v, %v; want %s", text, m.Time.UTC(), err, want)
		}
	}
	for text, want := range invalid {
		if m, err := Parse(text, now, zone); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, %v; want an error with %q", text, m.Time, err, want)
		}
	}
}

func TestParseWithoutLocalZone(t *testing.T) {
	now, _ := paris(t)
	for text, ok := range map[string]bool{"1d": true, "13:05Z": true, "14:05 Europe/Paris": true, "14:05": false, "14:05 CET": false} {
		if _, err := Parse(text, now, nil); (err == nil) != ok {
			t.Errorf("%q: got the error %v, want success %v", text, err, ok)
		}
	}
}

// A time that a command has printed selects the same second again, also while the clocks change.
func TestFormatIsParsed(t *testing.T) {
	for _, name := range []string{"Europe/Paris", "America/Sao_Paulo", "Asia/Kathmandu", "Australia/Lord_Howe", "Europe/London", "UTC"} {
		zone, err := time.LoadLocation(name)
		if err != nil {
			t.Fatal(err)
		}
		now := time.Date(2019, 1, 1, 0, 0, 0, 0, zone)
		for at := now.AddDate(-1, 0, 0); at.Before(now); at = at.Add(59 * time.Minute) {
			if m, err := Parse(Format(at), now, zone); err != nil || !m.Time.Equal(at) {
				t.Fatalf("%s in %s: got %v, %v", Format(at), name, m.Time, err)
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, texts := range []map[string]string{valid, invalid} {
		for text := range texts {
			f.Add(text)
		}
	}
	now, zone := paris(f)
	f.Fuzz(func(t *testing.T, text string) {
		m, err := Parse(text, now, zone)
		if err != nil {
			return
		}
		if m.Time.After(now) || m.Relative && !now.Add(-m.Ago).Equal(m.Time) {
			t.Fatalf("%q: got %+v, want a moment before %v", text, m, now)
		}
		if again, err := Parse(m.Time.UTC().Format(time.RFC3339Nano), now, nil); !m.Relative && m.Time.Year() > 1900 && !again.Time.Equal(m.Time) {
			t.Fatalf("%q: got %v, and from its text %v, %v", text, m.Time, again.Time, err)
		}
	})
}

func TestZoneWithoutFile(t *testing.T) {
	now := time.Date(2026, 10, 26, 15, 0, 0, 0, time.UTC)
	for _, c := range []struct{ tz, text, utc, shown string }{
		{"UTC-3", "14:05", "2026-10-26T11:05:00Z", "2026-10-26 14:05:00 +03:00"},
		{"<+0545>-5:45", "14:05", "2026-10-26T08:20:00Z", "2026-10-26 14:05:00 +0545"},
		{"CET-1CEST,M3.5.0,M10.5.0/3", "14:05", "2026-10-26T13:05:00Z", "2026-10-26 14:05:00 CET"},
		{"CET-1CEST,M3.5.0,M10.5.0/3", "2026-07-01 14:05", "2026-07-01T12:05:00Z", "2026-07-01 14:05:00 CEST"},
		{":Etc/UTC", "14:05", "2026-10-26T14:05:00Z", "2026-10-26 14:05:00 UTC"},
	} {
		zone, err := unloadedZone(c.tz)
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{c.text, c.shown} {
			m, err := Parse(text, now, zone)
			if err != nil || m.Time.UTC().Format(time.RFC3339) != c.utc || Format(m.Time.In(zone)) != c.shown {
				t.Errorf("TZ=%s, %s: got %v, %v; want %s", c.tz, text, m.Time, err, c.shown)
			}
		}
	}
	for _, tz := range []string{"Europe/Pariss", "Etc/GMT+15", "CEST", "CET-1CEST,M3.5.0", "UTC-300", "/no/file"} {
		if zone, err := unloadedZone(tz); err == nil {
			t.Errorf("TZ=%s: got the zone %v, want an error", tz, zone)
		}
	}
}
