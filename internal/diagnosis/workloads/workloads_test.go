package workloads

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

func wantFinding(t *testing.T, found []kv.Finding, want string) {
	t.Helper()
	if (len(found) == 0) != (want == "") || !strings.Contains(fmt.Sprint(found), want) {
		t.Errorf("got %v, want %q", found, want)
	}
}

func TestFlappingAndRetiredServices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e Examiner
		up := []service.Service{{Name: "shop", Instances: []service.Instance{{State: service.Up}}}}
		for range 3 {
			wantFinding(t, e.unavailable(up), "")
			wantFinding(t, e.unavailable(nil), "")
		}
		wantFinding(t, e.unavailable(up), "flapping")
		e.unavailable(nil)
		time.Sleep(time.Minute)
		wantFinding(t, e.unavailable(nil), "")
		time.Sleep(serviceMemory)
		wantFinding(t, e.unavailable(nil), "")
	})
}

func TestOnlySteadyGrowthIsAFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Growth
		var sizes Sizes
		measure := func() Sizes { return sizes }
		for range growthSteps {
			wantFinding(t, g.Findings(measure), "")
			sizes.Keys += 1000
			time.Sleep(growthStep)
		}
		wantFinding(t, g.Findings(measure), "from 0 to 6000 keys in 30s")
		time.Sleep(growthStep)
		wantFinding(t, g.Findings(measure), "")
	})
}

func TestFailureIsDescribedWithoutTextOfTheInstance(t *testing.T) {
	for reason, want := range map[string]string{
		"member n1: HTTP status 503: CANARY":          "such as a (HTTP status 503)",
		`member n1: malformed HTTP response "CANARY"`: "such as a",
		"cannot open postgres://web:CANARY@db":        "such as a",
	} {
		failed := service.Instance{ID: "a", State: service.Down, Reason: reason}
		if got, _ := serviceProblem(service.Service{Name: "shop", Instances: []service.Instance{failed}}); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want the suffix %q", got, want)
		}
	}
}
