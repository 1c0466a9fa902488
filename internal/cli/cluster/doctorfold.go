package cluster

import (
	"regexp"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// foldedFinding is a finding with the equal findings of other members.
type foldedFinding struct {
	kv.Finding
	likewise []kv.Finding
}

// foldFindings groups the findings whose texts differ only in the member's name. A cause and its
// symptoms stay as they are.
func foldFindings(all []kv.Finding) (folded []foldedFinding) {
	positions := map[findingPattern]int{}
	for i, f := range all {
		hasSymptoms := i+1 < len(all) && all[i+1].Symptom
		if !f.Symptom && !hasSymptoms && f.Key == "" && f.Detail == "" && f.Subject != "" {
			pattern := patternOf(f)
			if first, found := positions[pattern]; found {
				folded[first].likewise = append(folded[first].likewise, f)
				continue
			}
			positions[pattern] = len(folded)
		}
		folded = append(folded, foldedFinding{Finding: f})
	}
	return folded
}

// findingPattern is a finding without its times and the name of its member.
type findingPattern struct {
	kind, subject, problem, next string
	hasEnded                     bool
}

func patternOf(f kv.Finding) findingPattern {
	name := regexp.MustCompile(`\b` + regexp.QuoteMeta(strings.ToValidUTF8(nameIn(f.Subject), "")) + `\b`)
	mask := func(text string) string { return name.ReplaceAllLiteralString(text, "\x00") }
	return findingPattern{kind: f.Kind, subject: mask(f.Subject), problem: mask(f.Problem), next: mask(f.Next), hasEnded: f.Ended != 0}
}

// nameIn returns the member in a subject of the form "n1", "n1:FILE" or "TASK on n1".
func nameIn(subject string) string {
	subject, _, _ = strings.Cut(subject, ":")
	return subject[strings.LastIndex(subject, " ")+1:]
}
