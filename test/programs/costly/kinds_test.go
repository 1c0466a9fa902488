package costly

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"net/url"
	"strings"
	"unicode/utf16"

	"google.golang.org/protobuf/encoding/protowire"
)

// payload is the costly part of a request.
type payload struct {
	query string
	body  []byte
	gzip  bool
}

// A kind is one way in which a request can cost far more than usual.
type kind struct {
	name string
	grpc bool
	// payload receives the name of a list in the JSON body of the route.
	payload func(list string) payload
	// crowd is the number of concurrent requests for each of the routes in crowded.
	crowd   int
	crowded []string
}

var kinds = []kind{
	{"small", false, text("{}"), 300, []string{"POST /v3/lease/keepalive"}},
	{"medium JSON", false, text(longString(250 << 10)), 600, []string{"PATCH /v1/keys/own/a"}},
	{"large JSON", false, text(longString(24 << 20)), 24, []string{"PUT /v1/keys/own/a", "POST /v3/kv/put", "POST /v3/watch"}},
	{"huge JSON", false, text(longString(120 << 20)), 6, []string{"POST /v1/txn"}},
	{"compressed JSON", false, compressed(text(longString(30 << 20))), 30, nil},
	{"elements", false, elements(80_000), 90, []string{"POST /v1/txn", "POST /v3/kv/txn", "POST /v1/cluster/schemas/check"}},
	{"elements in UTF-16", false, inUTF16(elements(1_000_000)), 12, []string{"POST /v1/txn"}},
	{"nested JSON", false, nestedJSON, 600, []string{"PATCH /v1/keys/own/a", "POST /v3/kv/txn", "PUT /v1/cluster/schemas"}},
	{"nested value", false, nestedValue, 600, []string{"POST /v1/txn"}},
	{"nested filter", false, nestedFilter, 60, []string{"GET /v1/keys"}},
	{"passwords", false, text(`{"name":"nobody","password":"wrong"}`), 90, []string{"POST /v3/auth/authenticate"}},

	{"medium message", true, padded(250 << 10), 300, []string{"/etcdserverpb.KV/Put", "/v3lockpb.Lock/Lock"}},
	{"large message", true, padded(30 << 20), 24, []string{"/etcdserverpb.KV/Put", "/etcdserverpb.Lease/LeaseKeepAlive"}},
	{"compressed message", true, compressed(padded(30 << 20)), 60, []string{"/etcdserverpb.KV/Put", "/concord.KVStream/Combined"}},
	{"operations", true, text(strings.Repeat("\x12\x00", 100_000)), 90, []string{"/etcdserverpb.KV/Txn"}},
	{"nested transactions", true, nestedTransactions, 300, []string{"/etcdserverpb.KV/Txn"}},
	{"nested groups", true, text(strings.Repeat("\x7b", 8000) + strings.Repeat("\x7c", 8000)), 900, []string{"/etcdserverpb.Watch/Watch"}},
}

func text(body string) func(string) payload {
	p := payload{body: []byte(body)}
	return func(string) payload { return p }
}

// longString returns a put of the key own/a for the gateway.
func longString(size int) string {
	return `{"key":"b3duL2E=","value":"` + strings.Repeat("A", size) + `"}`
}

// elements returns a long list. In UTF-16, its first element contains the byte of a quote.
func elements(n int) func(string) payload {
	return func(list string) payload {
		first := "{}"
		if list == "if" {
			first = `{"key":"•"}`
		}
		return payload{body: []byte(`{"` + list + `":[` + first + strings.Repeat(",{}", n) + "]}")}
	}
}

func nestedJSON(string) payload {
	return payload{body: []byte(`{"schema":` + strings.Repeat("[", 9990) + strings.Repeat("]", 9990) + "}")}
}

// nestedValue returns a valid transaction. The limit of levels does not apply to its value.
func nestedValue(string) payload {
	return payload{body: []byte(`{"then":[{"put":"own/a","value":` + strings.Repeat("[", 9990) + strings.Repeat("]", 9990) + "}]}")}
}

func nestedFilter(string) payload {
	return payload{query: "?prefix=own/&where=" + url.QueryEscape(strings.Repeat("(", 30)+"a"+strings.Repeat("?:a)", 30))}
}

// padded returns a message with the key own/a and a field that no method knows.
func padded(size int) func(string) payload {
	return text(string(field(field(nil, 1, []byte("own/a")), 500, make([]byte, size))))
}

func nestedTransactions(string) payload {
	var txn []byte
	for range 2500 {
		txn = field(nil, 2, field(nil, 4, txn))
	}
	return payload{body: txn}
}

func field(message []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(message, number, protowire.BytesType), value)
}

func compressed(plain func(string) payload) func(string) payload {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = w.Write(plain("").body) // a buffer does not fail
	_ = w.Close()
	return func(string) payload { return payload{body: out.Bytes(), gzip: true} }
}

func inUTF16(plain func(string) payload) func(string) payload {
	return func(list string) (p payload) {
		for _, unit := range utf16.Encode([]rune("\uFEFF" + string(plain(list).body))) {
			p.body = binary.LittleEndian.AppendUint16(p.body, unit)
		}
		return p
	}
}
