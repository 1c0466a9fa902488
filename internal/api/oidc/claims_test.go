package oidc

import (
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/layout/trust"
)

func TestConditions(t *testing.T) {
	c, _ := parseClaims([]byte(`{"id": 9007199254740993, "ok": true, "groups": ["a", "b c"], "empty": "", "null": null, "email": "a@b",
		"email_verified": "false", "kubernetes.io": {"namespace": "shop"}, "kubernetes.io.namespace": "fake", "https://a.b/c": "d=e"}`))
	c.removeUnverifiedEmail()
	for condition, want := range map[string]bool{
		"id=9007199254740993": true, "ok=true": true, "groups=b c": true, "kubernetes.io.namespace=s*p": true, "https://a.b/c=d=e": true,
		"id=9007199254740992": false, "groups=A": false, "groups=b": false, "missing=*": false, "empty=*": false, "null=*": false,
		"email=a@b": false, "kubernetes.io=*": false, "kubernetes.io.namespace=fake": false,
	} {
		if c.fails(condition) == want {
			t.Errorf("%s: want %v", condition, want)
		}
	}
}

func TestRulesMustExcludeSomebody(t *testing.T) {
	for url, conditions := range map[string][]string{
		"https://a.test":     {"sub", "sub=", "sub=*", "aud=x", "env!=dev", "env==dev", "env = dev", `env="dev"`},
		"https://gitlab.com": {"ref=main", "project_path=a/b", "project_id=4*"},
	} {
		i := &trust.Issuer{IssuerSettings: trust.IssuerSettings{URL: url}}
		for _, condition := range append(conditions, "project_id=4") {
			if err := checkConditions([]string{condition}, i); (err == nil) != (condition == "project_id=4") {
				t.Errorf("%s, %s: %v", url, condition, err)
			}
		}
	}
}

func FuzzPattern(f *testing.F) {
	for _, seed := range [][2]string{{"a*a", "a"}, {"*a*b", "bab"}, {"a", "ab"}, {"a**", "a"}, {"*@b.c", "a@b.c.d"}} {
		f.Add(seed[0], seed[1])
	}
	f.Fuzz(func(t *testing.T, pattern, value string) {
		parts := strings.Split(pattern, "*")
		for i := range parts {
			parts[i] = regexp.QuoteMeta(parts[i])
		}
		model, err := regexp.Compile("^(?s)" + strings.Join(parts, ".*") + "$")
		if err == nil && utf8.ValidString(value) && matches(pattern, value) != model.MatchString(value) {
			t.Errorf("%q and %q: want %v", pattern, value, model.MatchString(value))
		}
	})
}
