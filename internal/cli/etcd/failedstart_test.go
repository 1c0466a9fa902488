package etcd

import (
	"errors"
	"strings"
	"testing"
)

func TestRejectedFlagIsNamedWithoutItsValue(t *testing.T) {
	for args, want := range map[string]string{
		"--nmae CANARY":             "its settings have the unknown name nmae",
		"--election-timeout CANARY": "its setting election-timeout has an invalid value",
		"--election-timeout=CANARY": "its setting election-timeout has an invalid value",
		"CANARY":                    "it cannot use its settings: …",
	} {
		v, err := usableValues(strings.Fields(args+" --name n3"), errors.New("CANARY"))
		if got := v.publicCause(err); got != want || v.text("data-dir") != "n3.etcd" {
			t.Errorf("%s: got %q in %s, want %q", args, got, v.text("data-dir"), want)
		}
	}
}
