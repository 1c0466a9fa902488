package server

import (
	"bufio"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// invalidFilter cannot be compiled. An error about it shows that the server has tried.
const invalidFilter = "((("

// addInvalidFilter adds invalidFilter to each part of a request that can have a filter.
func addInvalidFilter(m protoreflect.Message) {
	switch m.Descriptor().Name() {
	case "RangeRequest":
		extension.Set(m.Interface(), &extension.ReadRequest{Where: invalidFilter})
	case "WatchCreateRequest":
		extension.Set(m.Interface(), &extension.WatchCreateRequest{Where: invalidFilter})
	case "WatchRequest":
		if create := m.Descriptor().Fields().ByName("create_request"); m.Has(create) {
			addInvalidFilter(m.Mutable(create).Message())
		}
	}
}

// requestWithoutBody sends the header of a request, but never its body. It returns the first
// response, which is "100 Continue" if the server reads the body.
func requestWithoutBody(t *testing.T, p *memberServer, method, target, token string, length int) (code int, text string) {
	t.Helper()
	c, err := virtual.Dial(t.Context(), p.Addrs()[0].String())
	must(t, err)
	defer c.Close()
	must(t, c.SetDeadline(time.Now().Add(callTimeout)))
	header := "Host: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nExpect: 100-continue\r\n"
	header += fmt.Sprintf("Content-Length: %d\r\n", length)
	if token != "" {
		header += "Authorization: Bearer " + token + "\r\n"
	}
	_, err = fmt.Fprintf(c, "%s %s HTTP/1.1\r\n%s\r\n", method, target, header)
	must(t, err)
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	must(t, err)
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	return resp.StatusCode, string(body)
}

// A caller without valid credentials must be rejected before the server compiles a filter, or reads
// the body of a request to the HTTP API.
func TestCallerIsCheckedFirst(t *testing.T) { virtual.Run(t, testCallerIsCheckedFirst) }

func testCallerIsCheckedFirst(t *testing.T) {
	f := newRightsCluster(t)
	p := f.members[0]
	for token, want := range map[string]string{"": nobody, "abcdefghijklmnop.12": badToken, kv.NewSecretToken(): badToken} {
		for _, r := range rows() {
			if r.need == nothing || r.need == goodToken {
				continue
			}
			if got := f.callWith(p, &r, token, addInvalidFilter); got != want {
				t.Errorf("%s %s with the token %q: rejected with %q, want %q", r.method, r.body, token, got, want)
			}
		}
		for path, body := range map[string]string{
			"/v3/kv/range": `{"key":"aw==","where":%q}`, "/v3/watch": `{"create_request":{"key":"aw==","where":%q}}`,
		} {
			if got, _ := f.request(p, httpRequest{http.MethodPost, path, fmt.Sprintf(body, invalidFilter), token}); got != want {
				t.Errorf("%s with the token %q: rejected with %q, want %q", path, token, got, want)
			}
		}
		for _, route := range p.router.APIRoutes() {
			path, _, wildcard := strings.Cut(route.Path, "{")
			if wildcard {
				path += "name"
			}
			if route.Public {
				if code, text := requestWithoutBody(t, p, route.Method, path, token, 64<<10+1); code != http.StatusRequestEntityTooLarge {
					t.Errorf("%s %s needs no login, but accepts a large body: %d %s", route.Method, route.Path, code, text)
				}
				continue
			}
			code, text := requestWithoutBody(t, p, route.Method, path+"?where="+url.QueryEscape(invalidFilter), token, 1000)
			if code != http.StatusUnauthorized || rejectionIn(text) != want {
				t.Errorf("%s %s with the token %q: %d %s, want 401 with %q", route.Method, route.Path, token, code, text, want)
			}
		}
	}
}

func TestPermissionIsCheckedBeforeTheFilter(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		f := newRightsCluster(t)
		token := f.loginToken("insider")
		for key, want := range map[string]string{"in/key": "", "out/key": denied} {
			query := "prefix=" + key + "&where=" + url.QueryEscape(invalidFilter)
			fields := fmt.Sprintf(`{"key":%q,"where":%q}`, base64.StdEncoding.EncodeToString([]byte(key)), invalidFilter)
			for _, r := range []httpRequest{
				{http.MethodGet, "/v1/keys?" + query, "", token},
				{http.MethodGet, "/v1/watch?" + query, "", token},
				{http.MethodGet, "/v1/watch?prefix=in/a&" + query, "", token},
				{http.MethodPost, "/v3/kv/range", fields, token},
				{http.MethodPost, "/v3/watch", `{"create_request":` + fields + `}`, token},
			} {
				if got, code := f.request(f.members[0], r); got != want {
					t.Errorf("%s %s: status %d, rejected with %q, want %q", r.path, r.body, code, got, want)
				}
			}
		}
	})
}

// The gateway decodes a small request before it checks the caller, because etcd reports an invalid
// request first. It must not read a large one.
func TestGatewayChecksCallerOfLargeBody(t *testing.T) {
	virtual.Run(t, testGatewayChecksCallerOfLargeBody)
}

func testGatewayChecksCallerOfLargeBody(t *testing.T) {
	f := newRightsCluster(t)
	p := f.members[0]
	for token, want := range map[string]string{"": nobody, kv.NewSecretToken(): badToken} {
		if code, text := requestWithoutBody(t, p, http.MethodPost, "/v3/kv/put", token, 16<<20); rejectionIn(text) != want {
			t.Errorf("with the token %q: %d %s, want %q", token, code, text, want)
		}
	}
	// Without a length, only the size shows whether the request is decoded. This body is not valid
	// JSON.
	for size, rejected := range map[int]bool{100: false, 100 << 10: true} {
		resp, err := p.web.Post(p.base+"/v3/kv/put", "application/json", io.MultiReader(strings.NewReader(strings.Repeat("x", size))))
		must(t, err)
		text, err := io.ReadAll(resp.Body)
		must(t, errors.Join(err, resp.Body.Close()))
		if got := strings.Contains(string(text), nobody); got != rejected {
			t.Errorf("%d bytes in chunks: %s; want a rejection of the caller: %v", size, text, rejected)
		}
	}
}
