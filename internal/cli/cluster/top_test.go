package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/concord-kv/concord/client"
)

// testSample returns the status of three members that were started some seconds ago: a
// leader, a follower that lags, and a member that does not respond.
func testSample(seconds int) statusSample {
	count := uint64(seconds)
	times := func(upTo float64, n uint64) client.Latencies {
		return client.Latencies{Count: n, Cells: []client.LatencyBucket{{UpTo: upTo, Count: n}}}
	}
	said := func(role string, factor uint64) *client.MemberReport {
		return &client.MemberReport{
			Role: role, Term: 3, Revision: 40 + int64(seconds), Up: int64(seconds) * 1000,
			Disk: client.MemberDisk{FreeBytes: 5 << 30}, Memory: client.MemberMemory{ResidentBytes: 64 << 20},
			Load: client.MemberLoad{
				ProcessorMillis: int64(250 * seconds), LeaderChanges: 1, Keys: 7, Waiting: 2, Connections: 4,
				Writes:    client.CallCounts{Failed: count, Latencies: times(0.001, 100*factor*count)},
				Reads:     client.CallCounts{Latencies: times(0.0005, 3000*factor*count)},
				LogWrites: times(0.004, 10*count),
			},
		}
	}
	s := client.ClusterStatus{
		Cluster: "c", Leader: "a1", Term: 3,
		Health: client.ClusterHealth{Summary: "2 of 3 voters, survives 0 failures: n3 has not responded for 5s", Next: "start n3 again", Notes: []string{"evil \x1b[2Jname"}, Serving: true},
		Members: []client.MemberStatus{
			{Member: client.MemberInfo{ID: "a1", Name: "n1"}, Answered: true, Report: said("leader", 1)},
			{Member: client.MemberInfo{ID: "a2", Name: "n2"}, Answered: true, LagEntries: 12345, LagMillis: 2000, Report: said("follower", 5)},
			{Member: client.MemberInfo{ID: "a3", Name: "n3"}, SilentMillis: 5000},
		},
	}
	s.Members[1].Wrong = []client.MemberProblem{{Name: "memory", Reason: "full", Minor: true}}
	return statusSample{status: s, at: time.Date(2026, 1, 2, 3, 4, seconds, 0, time.UTC)}
}

func TestCompareSamples(t *testing.T) {
	before, now := testSample(10), testSample(14)
	v := compareSamples(&before, &now)
	if got, want := []float64{v.WriteRate, v.ReadRate, float64(v.Revision), float64(v.Keys), float64(v.IntervalMillis)}, []float64{600, 18_000, 54, 7, 4000}; !slices.Equal(got, want) {
		t.Errorf("write rate, read rate, revision, keys and interval: %v, want %v", got, want)
	}
	n1, n2, n3 := v.Members[0], v.Members[1], v.Members[2]
	for _, c := range []struct{ name, got, want string }{
		{"leader", fmt.Sprint(n1.Role, n1.WriteRate, n1.FailRate, n1.Processor, n1.Waiting, n1.Wrong), fmt.Sprint("leader", 100, 1, 0.25, 2, []string{})},
		{"follower", fmt.Sprint(n2.Role, n2.WriteRate, n2.LagEntries, n2.Wrong), fmt.Sprint("follower", 500, 12345, []string{"memory"})},
		{"silent member", fmt.Sprint(n3.Role, n3.Answered, n3.SilentMillis), fmt.Sprint("voter", false, 5000)},
	} {
		if c.got != c.want {
			t.Errorf("%s: %s, want %s", c.name, c.got, c.want)
		}
	}
	first := compareSamples(new(statusSample), &now)
	if first.WriteRate != 0 || first.Members[0].Write != (topTimes{}) || first.IntervalMillis != 0 {
		t.Errorf("first sample: %+v, want no rates", first)
	}
	if restarted := compareSamples(&now, &before); restarted.WriteRate != 0 {
		t.Errorf("write rate after a restart: %v, want 0", restarted.WriteRate)
	}
}

// TestScreen renders a view for all widths. No line may exceed the width, and control
// characters in names must be replaced.
func TestScreen(t *testing.T) {
	const minWidth = 44 // of the columns that are always displayed
	before, now := testSample(10), testSample(14)
	v := compareSamples(&before, &now)
	for width := 0; width < 200; width++ {
		s := topScreen{width: width, height: 24, utf8: width%2 == 0, order: topOrders[1], rates: []float64{1, 2, 600}, footer: "q quit"}
		lines := s.lines(&v)
		for _, line := range lines {
			if length := utf8.RuneCountInString(line); width >= minWidth && length > width {
				t.Errorf("width %d: line with %d characters: %q", width, length, line)
			}
			if strings.ContainsRune(line, '\x1b') {
				t.Errorf("width %d: line with a control character: %q", width, line)
			}
		}
		if width != 0 && width < minWidth {
			continue
		}
		table := lines[len(lines)-5 : len(lines)-1]
		for i, name := range []string{"NAME", "n2", "n1", "n3"} { // sorted by writes
			if !strings.HasPrefix(table[i], name) {
				t.Errorf("width %d: line %d is %q, want %s", width, i, table[i], name)
			}
		}
	}
	all := strings.Join((&topScreen{order: topOrders[0]}).lines(&v), "\n")
	for _, want := range []string{"600 writes/s", "18.0k reads/s", "12.3k 2s", "no response for 5s", "! evil ?[2Jname", "next: start n3 again", "25%", "64M", "03:04:14"} {
		if !strings.Contains(all, want) {
			t.Errorf("missing %q in\n%s", want, all)
		}
	}
	short := (&topScreen{width: 80, height: 5, order: topOrders[0], footer: "q quit"}).lines(&v)
	if len(short) != 5 || short[4] != "q quit" {
		t.Errorf("screen with 5 lines: %q, want the footer in line 5", short)
	}
	coloured := strings.Join((&topScreen{width: 120, height: 24, colour: true, order: topOrders[0]}).lines(&v), "\n")
	if got, want := strings.Count(coloured, "\x1b["), 2*strings.Count(coloured, resetStyle); got != want {
		t.Errorf("%d control sequences, want %d: each style must be reset", got, want)
	}
	if !strings.Contains(coloured, red) {
		t.Errorf("no red text for a member that does not respond: %q", coloured)
	}
}

func TestHandleKey(t *testing.T) {
	tp, paused := new(top), false
	for _, c := range []struct {
		keys   string
		order  int
		paused bool
		quit   bool
	}{{"ssrpx", 1, true, false}, {"r", 0, true, false}, {"r", len(topOrders) - 1, true, false}, {"p", len(topOrders) - 1, false, false}, {"q", len(topOrders) - 1, false, true}, {"\x03", len(topOrders) - 1, false, true}} {
		quit := false
		for _, key := range []byte(c.keys) {
			quit = quit || tp.handleKey(key, &paused)
		}
		if tp.order != c.order || paused != c.paused || quit != c.quit {
			t.Errorf("after keys %q: order %d, paused %t, quit %t; want %+v", c.keys, tp.order, paused, quit, c)
		}
	}
}

func TestDraw(t *testing.T) {
	tp := &top{interval: time.Second}
	tp.addSample(testSample(1))
	tp.addSample(testSample(2))
	tp.lastError = "refused"
	var b strings.Builder
	tp.draw(&b, [2]int{80, 24}, true)
	text := b.String()
	if !strings.HasPrefix(text, homeCursor) || !strings.HasSuffix(text, clearRest) {
		t.Errorf("screen %q, want the prefix %q and the suffix %q", text, homeCursor, clearRest)
	}
	for _, want := range []string{"PAUSED", "the last update failed: refused"} {
		if !strings.Contains(text, want) {
			t.Errorf("missing %q in %q", want, text)
		}
	}
	if got, want := strings.Count(text, clearLine), strings.Count(text, "\r\n")+1; got != want {
		t.Errorf("%d cleared lines, want %d", got, want)
	}
}

func TestFormatMicros(t *testing.T) {
	for micros, want := range map[int64]string{7: "7µs", 170: "170µs", 7843: "7.84ms", 15_300: "15.3ms", 153_400: "153ms", 1_534_000: "1.53s", 61_000_000: "1m1s", 700_000_000: "11m40s"} {
		if got := formatMicros(micros); got != want {
			t.Errorf("formatMicros(%d) = %q, want %q", micros, got, want)
		}
	}
}

func TestFormatNumber(t *testing.T) {
	for n, want := range map[float64]string{
		0: "0", 0.25: "0.2", 0.97: "1", 12.4: "12", 9999: "9999", 9999.9: "10.0k", 12345: "12.3k", 99_960: "100k", 999_600: "1.0M", 2e6: "2.0M",
	} {
		if got := formatNumber(n); got != want {
			t.Errorf("formatNumber(%v) = %q, want %q", n, got, want)
		}
	}
}
