// Package secretkey decides which keys have secret values. Outputs that describe changes do not show such values.
package secretkey

import (
	"regexp"
	"strings"
)

// MaxRules limits the prefixes and the patterns of a cluster. MaxBytes limits the length of each.
const (
	MaxRules = 64
	MaxBytes = 256
)

// Rules selects keys, without regard to letter case.
type Rules struct {
	Prefixes []string
	// Patterns match a whole key, or its rest after any slash. * stands for any text.
	Patterns []string
}

// Lists returns the prefixes and the patterns.
func (r *Rules) Lists() [2]*[]string { return [...]*[]string{&r.Prefixes, &r.Patterns} }

// Expression returns a regular expression for Go and JavaScript, which needs the flags i and s. It is empty without rules.
func (r *Rules) Expression() string {
	var parts []string
	for _, prefix := range r.Prefixes {
		parts = append(parts, "^"+regexp.QuoteMeta(string([]rune(prefix)))) // an invalid byte matches as U+FFFD
	}
	for _, pattern := range r.Patterns {
		texts := strings.Split(pattern, "*")
		for i := range texts {
			texts[i] = regexp.QuoteMeta(texts[i])
		}
		parts = append(parts, "(?:^|/)"+strings.Join(texts, ".*")+"$")
	}
	return strings.Join(parts, "|")
}

// Matcher returns the function for a [Rules.Expression].
func Matcher(expression string) (isSecret func(key []byte) bool, err error) {
	re, err := regexp.Compile("(?is)" + expression)
	return func(key []byte) bool { return expression != "" && re.Match(key) }, err
}
