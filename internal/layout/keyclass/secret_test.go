package keyclass

import "testing"

func TestRules(t *testing.T) {
	r := SecretRules{Prefixes: []string{"a.b/", "\xff\xfe"}, Patterns: []string{"*password", "tls/*.key", "pin"}}
	isSecret, err := SecretMatcher(r.Expression())
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]bool{
		"a.b/x": true, "axb/x": false, "c/a.b/x": false, "\xff\xfe1": true, "app/DB_PASSWORD": true, "a\nb/password": true,
		"password/length": false, "app/tls/web/site.key": true, "pin": true, "a/pin": true, "a/spin": false,
	} {
		if isSecret([]byte(key)) != want {
			t.Errorf("%q is secret: %v", key, !want)
		}
	}
}
