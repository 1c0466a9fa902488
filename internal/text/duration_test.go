package text_test

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/text/duration"
)

func TestDurationParse(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"0": 0, "0d": 0, "500ms": time.Second / 2, "-5m": -5 * time.Minute, "7d": 7 * day, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour,
		"-1d1h": -25 * time.Hour, "2w": 14 * day, "1 Day 2 hours": 26 * time.Hour, "90 min": 90 * time.Minute, "106751d1ns": 106751*day + 1,
	} {
		if got, err := duration.Parse(text); got != want || err != nil {
			t.Errorf("Parse(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "-", "d", ".d", "1..2d", "1h30", "1d0", "1M", "1y", "1,5h", "1d-1h", "106752d", "106751d24h", "1e3"} {
		if got, err := duration.ParseOrSeconds(text); err == nil {
			t.Errorf("ParseOrSeconds(%q) = %v, want an error", text, got)
		}
	}
	if got, err := duration.Parse("30"); err == nil {
		t.Errorf("Parse(30) = %v, want an error", got)
	}
	if got, err := duration.ParseOrSeconds("1.5"); got != 1500*time.Millisecond {
		t.Errorf("ParseOrSeconds(1.5) = %v, %v; want 1.5s", got, err)
	}
}

func FuzzDurationParse(f *testing.F) {
	f.Add("1w 2.5 days 3h")
	f.Add("15250w1d")
	f.Fuzz(func(t *testing.T, text string) {
		d, err := duration.Parse(text)
		if err != nil || text[0] == '-' || text[0] == '+' || text == "0" {
			return
		}
		if longer, err := duration.Parse("1d" + text); d < 0 || err == nil && longer != d+24*time.Hour {
			t.Errorf("%q is %v, and %v with one more day", text, d, longer)
		}
	})
}
