package cli_test

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/kv"
)

func TestByteSize(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "17": 17, "17B": 17, "1KiB": 1024, "1 KiB": 1024, "64MiB": 64 << 20, "1GiB": 1 << 30, "2TiB": 2 << 40,
		"1kB": 1000, "1KB": 1000, "3MB": 3e6, "4GB": 4e9, "5TB": 5e12, "9223372036854775807": math.MaxInt64,
	} {
		var s flagvalue.ByteSize
		if err := s.Set(text); err != nil || int64(s) != want {
			t.Errorf("Set(%q): value %d, error %v; want %d", text, s, err, want)
		}
		var again flagvalue.ByteSize
		if err := again.Set(s.String()); err != nil || again != s {
			t.Errorf("Set(%q): value %d, error %v; want %d", s.String(), again, err, s)
		}
	}
	for _, text := range []string{"", "x", "-1", "1.5GiB", "MiB", "1Mi", "1M", "1gib", "9223372036854775808", "8388608TiB", "1 ", "0x10"} {
		s := flagvalue.ByteSize(7)
		if err := s.Set(text); err == nil || s != 7 {
			t.Errorf("Set(%q): value %d, error %v; want 7 and an error", text, s, err)
		}
	}
}

func TestTTLFlag(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"0": 0, "30": 30 * time.Second, "1.5": 1500 * time.Millisecond, "5m": 5 * time.Minute, "1ms": time.Millisecond,
		"9223372036s": kv.MaxTTL, "9223372036": kv.MaxTTL,
	} {
		var got flagvalue.TTL
		if err := got.Set(text); err != nil || time.Duration(got) != want {
			t.Errorf("Set(%q): value %v, error %v; want %v", text, time.Duration(got), err, want)
		}
	}
	for _, text := range []string{"", "s", "-1s", "-3", "+3s", "1us", "0s", "9223372037s", "300000000h", "99999999999999"} {
		var got flagvalue.TTL
		if err := got.Set(text); !errors.Is(err, flagvalue.ErrTTL) {
			t.Errorf("Set(%q): value %v, error %v; want errTTL", text, time.Duration(got), err)
		}
	}
}
