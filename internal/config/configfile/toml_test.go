package configfile

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/pelletier/go-toml/v2"
)

// compareWithLibrary checks that parseTOML accepts the same files as the library.
func compareWithLibrary(t *testing.T, text string) {
	t.Helper()
	_, got := parseTOML(text)
	if want := toml.Unmarshal([]byte(text), new(map[string]any)); (got == nil) != (want == nil) {
		t.Fatalf("got the error %v, want %v, for\n%s", got, want, text)
	}
}

// TestTOMLNames parses random files in which few names occur many times.
func TestTOMLNames(t *testing.T) {
	forms := []string{"[%s]", "[%s]", "[[%s]]", "%s = 1", "%s = 1", "%s = {}", "%s = [{a = 1}]", "%s = {a.b = 1, a.a = 2}", "x = {a = {}, %s = 2}"}
	for seed := range uint64(5000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		text := fmt.Sprintf("# seed %d\n", seed)
		for range 1 + rng.IntN(5) {
			path := make([]string, 1+rng.IntN(3))
			for i := range path {
				path[i] = string("aab"[rng.IntN(3)])
			}
			text += fmt.Sprintf(forms[rng.IntN(len(forms))], strings.Join(path, ".")) + "\n"
		}
		compareWithLibrary(t, text)
	}
}

func FuzzTOML(f *testing.F) {
	for _, value := range []string{"1", "01", "1__0", "9223372036854775808", "1.", "inf", "2026-02-30", "12:00:61", "2026-01-31 12:00:00Z", `"\q"`, "[1, 0x]"} {
		f.Add("[t]\na.b = " + value + "\n")
	}
	f.Fuzz(compareWithLibrary)
}

// TestLargeTOML checks that the time for a table grows with the number of its values, not with the
// square.
func TestLargeTOML(t *testing.T) {
	parse := func(values, times int) time.Duration {
		var text strings.Builder
		for i := range values {
			fmt.Fprintf(&text, "k%d = 'v'\n", i)
		}
		start := time.Now()
		for range times {
			if _, err := Parse(TOML, []byte(text.String())); err != nil {
				t.Fatal(err)
			}
		}
		return time.Since(start)
	}
	var small, large time.Duration
	for range 3 { // other programs can delay a measurement
		small, large = parse(500, 100), parse(50_000, 1)
		if large < 10*small {
			return
		}
	}
	t.Errorf("one file with 50,000 values takes %v, and 100 files with 500 values take %v", large, small)
}
