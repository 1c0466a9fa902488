package conn

import (
	"bytes"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
)

// ownErrorHeaders follows the status line if net/http refuses a request without calling a handler.
// The response of a handler also has a date.
const ownErrorHeaders = "Content-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n"

// refusalIn returns the reason if response is such a refusal, and otherwise nil. net/http reports
// it in no other way.
func refusalIn(response []byte) *diagnosis.Refusal {
	response, isStart := bytes.CutPrefix(response, []byte("HTTP/1.1 "))
	if !isStart {
		return nil
	}
	status, headers, _ := bytes.Cut(response, []byte("\r\n"))
	if !bytes.HasPrefix(headers, []byte(ownErrorHeaders)) {
		return nil
	}
	r := &diagnosis.Refusal{Reason: "MALFORMED", Kind: kinds.StrayRequests, Next: "correct the requests of this client, proxy or health check"}
	switch {
	case bytes.HasPrefix(status, []byte("431")):
		r.Kind = kinds.ClientErrors
		r.Cause = "their HTTP headers are larger than 64 KiB"
		r.Next = "let this client or its proxy send smaller headers, such as fewer cookies"
	case bytes.Contains(status, []byte("Host")):
		r.Cause = "their HTTP header Host is missing or malformed"
	case bytes.HasPrefix(status, []byte("5")):
		r.Cause = "their HTTP version or transfer encoding is not supported"
	default:
		r.Cause = "their HTTP request line or a header is malformed"
	}
	return r
}
