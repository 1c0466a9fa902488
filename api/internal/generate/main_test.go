package main

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/api"
)

func TestFileIsCurrent(t *testing.T) {
	want, err := generate()
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), string(api.OpenAPI)); diff != "" {
		t.Errorf("api/openapi.yaml is outdated; run 'go generate ./api' (-want +got):\n%s", diff)
	}
}
