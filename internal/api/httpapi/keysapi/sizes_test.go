package keysapi_test

import (
	"strings"
	"testing"
)

func TestSizes(t *testing.T) {
	m := start(t)
	m.run([]call{
		{"POST /v1/txn", "", `{"then":[{"put":"a/1","value":"abc"},{"put":"a/2","value":"de"},{"put":"b","value":"f"},{"put":"d","value":""}]}`, 200,
			`{"succeeded":true,"results":[{},{},{},{}],"revision":2}` + "\n", ""},
		{"GET /v1/keys?delimiter=/&keys-only&sizes&limit=2", "", "", 200, `{"keys":[
{"prefix":"a/","count":2,"value_bytes":5},
{"key":"b","create_revision":2,"mod_revision":2,"version":1,"value_bytes":1}],"more":true,` +
			`"next_page":"?delimiter=%2F&keys-only=true&limit=2&rev=2&sizes=true&start-after=b","revision":2}` + "\n", ""},
		// A value that uses up the budget is the last one with a size.
		{"PUT /v1/keys/c", "", strings.Repeat("x", 17<<20), 201, `{"revision":3}`, ""},
		{"GET /v1/keys?delimiter=/&keys-only&sizes&start-after=b", "", "", 200, `{"keys":[
{"key":"c","create_revision":3,"mod_revision":3,"version":1,"value_bytes":17825792},
{"key":"d","create_revision":2,"mod_revision":2,"version":1}],"revision":3}` + "\n", ""},
	})
}
