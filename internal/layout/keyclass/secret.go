package keyclass

import (
	"regexp"
	"strings"
)

// MaxSecretRules limits the number of prefixes and patterns that mark keys as secret in a cluster.
// MaxSecretRuleBytes limits the length of each prefix or pattern.
const (
	MaxSecretRules     = 64
	MaxSecretRuleBytes = 256
)

// SecretRules selects the keys whose values are secret. The comparison ignores letter case.
type SecretRules struct {
	Prefixes []string
	// Patterns match a whole key, or the part of a key that follows any of its slashes. * stands
	// for any text.
	Patterns []string
}

// Lists returns the prefixes and the patterns.
func (r *SecretRules) Lists() [2]*[]string { return [...]*[]string{&r.Prefixes, &r.Patterns} }

// Expression returns a regular expression that matches the secret keys, or "" if there are no
// rules. It is valid in Go and JavaScript, and must be compiled with the flags i and s.
func (r *SecretRules) Expression() string {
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

// SecretMatcher returns a function that reports whether a key is secret. expression is a result of
// [SecretRules.Expression].
func SecretMatcher(expression string) (isSecret func(key []byte) bool, err error) {
	re, err := regexp.Compile("(?is)" + expression)
	return func(key []byte) bool { return expression != "" && re.Match(key) }, err
}
