package config

import (
	"errors"
	"reflect"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestReportNamesOneCause(t *testing.T) {
	secret := errors.New("CANARY")
	for want, err := range map[string]error{
		"a value does not fit a field of the type int":    errors.Join(invalidValue("CANARY", reflect.TypeFor[int](), secret)),
		"a value does not fit a field of the type struct": invalidValue("CANARY", reflect.TypeFor[struct{ CANARY int }](), secret),
		"the keys are missing":                            kv.ErrKeyNotFound,
		"Validate has failed":                             secret,
	} {
		var r kv.ConfigReader
		(&Binding[int]{rejected: 1, err: err}).describe(&r)
		if r.Reason != want {
			t.Errorf("got %q, want %q", r.Reason, want)
		}
	}
}
