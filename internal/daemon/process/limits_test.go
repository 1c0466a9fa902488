package process

import (
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

func TestMemoryLimit(t *testing.T) {
	root := fstest.MapFS{"proc/meminfo": {Data: []byte("MemTotal:        8388608 kB\nMemFree: 1 kB\n")}}
	for text, want := range map[string]int64{
		"75%": 6 << 30, "100%": 8 << 30, "0.1%": 64 << 20, "2GiB": 2 << 30, "67108864": 64 << 20,
		"off": 0, "0": 0, "": 0,
		"63MiB": -1, "0%": -1, "101%": -1, "-1%": -1, "NaN%": -1, "much": -1, "-1": -1, "75 %x": -1,
	} {
		l := Limits{Memory: text}
		err := l.checkMemory(root)
		if want < 0 {
			if err == nil || !strings.Contains(err.Error(), "--memory-limit") {
				t.Errorf("--memory-limit %q: error %v, want an error with the flag", text, err)
			}
		} else if err != nil || l.memory != want {
			t.Errorf("--memory-limit %q: %d bytes, error %v; want %d", text, l.memory, err, want)
		}
	}
	l := Limits{Memory: "75%"}
	if err := l.checkMemory(fstest.MapFS{}); err != nil || l.memory != 0 {
		t.Errorf("75%% of unknown memory: %d bytes, error %v; want 0", l.memory, err)
	}
}

func TestRateLimit(t *testing.T) {
	for text, want := range map[string]struct {
		rate  float64
		burst int
	}{
		"": {}, "0": {}, "off": {}, "1000": {1000, 1000}, "0.5": {0.5, 1}, "10/500": {10, 500}, "1000000000/1000000000": {1e9, 1e9},
		"-1": {-1, 0}, "x": {-1, 0}, "1/": {-1, 0}, "1/0": {-1, 0}, "/5": {-1, 0}, "NaN": {-1, 0}, "1e10": {-1, 0}, "1/2/3": {-1, 0},
	} {
		l := Limits{Rate: text}
		err := l.checkRate()
		if want.rate < 0 {
			if err == nil || !strings.Contains(err.Error(), "--rate-limit") {
				t.Errorf("--rate-limit %q: error %v, want an error with the flag", text, err)
			}
		} else if err != nil || l.rate != want.rate || l.burst != want.burst {
			t.Errorf("--rate-limit %q: rate %v, burst %d, error %v; want %+v", text, l.rate, l.burst, err, want)
		}
	}
	for _, l := range []Limits{{Connections: -1}, {PerAddress: -1}, {Streams: -1}, {Watches: -1}, {SlowReader: time.Millisecond}} {
		if l.Check() == nil {
			t.Errorf("settings %+v: no error, want one", l)
		}
	}
}
