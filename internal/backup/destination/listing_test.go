package destination

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/concord-kv/concord/test/harness/fakes3"
)

func TestWebPageIsNoListing(t *testing.T) {
	const object = "<Contents><Key>a</Key></Contents>"
	for body, isListing := range map[string]bool{
		"<!DOCTYPE html><html><body>Welcome</body></html>": false,
		"<h1>It works</h1>":               false,
		"OK":                              false,
		"<Result>" + object + "</Result>": true,
		"\ufeff<?xml version=\"1.0\"?>\n<!-- a --><s3:ListBucketResult>" + object + "</s3:ListBucketResult>": true,
		"<ListObjectsV2Output>" + object + "</ListObjectsV2Output>":                                          true,
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/html")
			io.WriteString(w, body)
		}))
		t.Cleanup(server.Close)
		s, err := Open("s3://backups", Options{Endpoint: server.URL, Region: "test", CredentialsFile: fakes3.CredentialsFile(t)})
		must(t, err)
		if isListing {
			checkNames(t, s, "", "", "a")
		} else {
			_, err = s.List(t.Context(), "", "")
			wantError(t, err, "not an S3 listing")
		}
	}
}
