package oidc

import (
	"errors"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestPublicCauseIsShortAndNamesNobody(t *testing.T) {
	for want, err := range map[string]error{
		"expired":       ErrExpired,
		"no rule":       (&identity{name: "CANARY"}).noRule(nil),
		"access_denied": issuerError("access_denied", "CANARY"),
		"audience":      refuse("audience %q", strings.Repeat("\n", 200)+"CANARY"),
	} {
		refused, ok := errors.AsType[*refusedError](err)
		if !ok || !errors.Is(err, kv.ErrLoginRefused) {
			t.Fatalf("%v is no refusal", err)
		}
		if cause, _ := refused.PublicCause(); !strings.Contains(cause, want) || strings.Contains(cause, "CANARY") {
			t.Errorf("got %q, want %q", cause, want)
		}
	}
}
