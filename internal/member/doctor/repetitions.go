package doctor

import (
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// pattern is a finding without the name of its member and without measured numbers. The advice is
// unchanged, so findings that need different steps never have the same pattern.
type pattern struct {
	kind, subject, problem, next, key string
	urgency                           urgency
}

func patternOf(f kv.Finding, members []string, u urgency) (p pattern, member string) {
	p = pattern{kind: f.Kind, subject: f.Subject, next: f.Next, key: f.Key, urgency: u}
	for _, name := range members {
		// The subject has the form "n1", "n1:FILE" or "TASK on n1".
		if rest, ok := strings.CutPrefix(f.Subject+":", name+":"); ok {
			member, p.subject = name, ":"+rest
		} else if rest, ok := strings.CutSuffix(f.Subject, " "+name); ok {
			member, p.subject = name, rest+" "
		}
	}
	words := strings.FieldsFunc(f.Problem, func(r rune) bool { return strings.ContainsRune(" :,", r) })
	words = slices.DeleteFunc(words, func(word string) bool { return word == member || strings.ContainsAny(word, "0123456789") })
	p.problem = strings.Join(words, " ")
	return p, member
}

// withoutRepetitions concatenates groups, each of which is a cause and its symptoms. A finding that
// several members have appears once, with the names of the others and with all their symptoms.
func withoutRepetitions(groups [][]kv.Finding, members []string, rank func(kv.Finding) urgency) []kv.Finding {
	type shared struct {
		cause    kv.Finding
		others   []string
		symptoms [][]kv.Finding
	}
	var distinct []*shared
	byPattern := map[pattern]*shared{}
	for _, group := range groups {
		p, member := patternOf(group[0], members, rank(group[0]))
		s := byPattern[p]
		if s == nil {
			s = &shared{cause: group[0]}
			byPattern[p] = s
			distinct = append(distinct, s)
		} else {
			s.others = append(s.others, member)
		}
		s.symptoms = slices.AppendSeq(s.symptoms, slices.Chunk(group[1:], 1))
	}
	all := []kv.Finding{}
	for _, s := range distinct {
		if len(s.others) > 0 {
			s.cause.Problem += " (likewise " + strings.Join(s.others, ", ") + ")"
		}
		all = append(all, s.cause)
		all = append(all, withoutRepetitions(s.symptoms, members, rank)...)
	}
	return all
}
