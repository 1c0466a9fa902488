package discovery

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestBrokenSourcesOmitSingleSeedsAndContent(t *testing.T) {
	d := Discovery{cfg: Config{Seeds: Seeds{File: "seeds", DNS: []string{"all.test"}}}}
	d.problems = newProblems(slog.New(slog.DiscardHandler))
	for _, target := range []string{"seeds", "all.test", "password: secret", "n3.test", "10.0.0.3:2380"} {
		d.problems.report(SourceSeeds, target, errors.New(target))
	}
	if got := d.BrokenSources(); len(got) != 3 || strings.Contains(fmt.Sprint(got), "secret") {
		t.Errorf("got %v", got)
	}
}
