package cluster

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/daemon/startnote"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

const failedStartAdvice = "remove the cause of this failed start, and repeat the start"

// describeFailedStart returns an addition to a message about absent members, or "".
func describeFailedStart(n startnote.Note) string {
	const maxAge = 24 * time.Hour
	age := time.Since(n.Time).Round(time.Second)
	if n.Cause == "" || age > maxAge {
		return ""
	}
	name := cmp.Or(n.Member, "a member")
	return quote.OneLine(fmt.Sprintf("; on this machine, %s failed to start %s ago: %s", name, kv.FormatDuration(age), n.Cause))
}

// addFailedStart adds a failed start on this machine to the first finding that it can explain.
func addFailedStart(findings []kv.Finding, n startnote.Note) {
	for i := range findings {
		f := &findings[i]
		isAbsent := f.Kind == "member_down" || f.Kind == "learner"
		isAboutMember := isAbsent && n.MayConcern(f.Subject)
		canExplain := isAboutMember || f.Kind == "no_majority"
		if f.Ended == 0 && canExplain {
			isReported := strings.Contains(f.Problem, "cannot start: ")
			if text := describeFailedStart(n); text != "" && !isReported {
				f.Problem += text
				f.Next = failedStartAdvice + "; otherwise " + f.Next
			}
			return
		}
	}
}
