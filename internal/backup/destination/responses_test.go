package destination

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/concord-kv/concord/test/harness/fakes3"
	"github.com/concord-kv/concord/test/harness/need"
)

func TestResponseOfProxyProvesNothing(t *testing.T) {
	need.Long(t)
	var calls sync.WaitGroup // each of them pauses between its attempts
	defer calls.Wait()
	for status, want := range map[int]string{200: "Sign in", 403: "Sign in", 404: "Sign in", 308: "redirects to https://s3.test"} {
		server := fakes3.Start(t, false)
		server.Inject(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			io.Copy(io.Discard, r.Body)
			w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
			w.Header().Set("Location", "https://u:CANARY@s3.test/CANARY?CANARY")
			w.WriteHeader(status)
			fmt.Fprintf(w, "<html>\n<title>Sign in %s</title>CANARY</html>", fakes3.SecretKey)
		})
		s := open(t, server, "p", Options{})
		noRegion, err := Open("s3://backups", Options{Endpoint: server.URL, CredentialsFile: fakes3.CredentialsFile(t)})
		must(t, err)
		for name, call := range map[string]func() error{
			"delete":    func() error { return s.Delete(t.Context(), "a") },
			"region":    func() error { return noRegion.Delete(t.Context(), "a") },
			"put":       func() error { return put(t, s, "a", []byte("x")) },
			"multipart": func() error { return put(t, s, "a", make([]byte, partSize+1)) },
			"get":       func() error { _, err := s.Get(t.Context(), "a"); return err },
			"list":      func() error { _, err := s.List(t.Context(), "", ""); return err },
		} {
			calls.Go(func() {
				got := fmt.Sprint(call())
				if !strings.Contains(got, want) || strings.Contains(got, "CANARY") || strings.Contains(got, fakes3.SecretKey) {
					t.Errorf("%s with status %d: got %.60s, want %q and no secret", name, status, got, want)
				}
			})
		}
	}
}

type withoutRequestID struct{ http.ResponseWriter }

func (w withoutRequestID) WriteHeader(status int) {
	w.Header().Del("X-Amz-Request-Id")
	w.ResponseWriter.WriteHeader(status)
}

func (w withoutRequestID) Write(p []byte) (int, error) {
	w.Header().Del("X-Amz-Request-Id")
	return w.ResponseWriter.Write(p)
}

func TestServerWithoutRequestIDs(t *testing.T) {
	server := fakes3.Start(t, false)
	server.Inject(func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		s3.ServeHTTP(withoutRequestID{w}, r)
		w.Header().Del("X-Amz-Request-Id")
	})
	s := open(t, server, "p", Options{})
	for _, size := range []int{1, partSize + 1} {
		must(t, put(t, s, "a", randomBytes(size)))
		checkContent(t, s, "a", randomBytes(size))
		must(t, s.Delete(t.Context(), "a"))
	}
	_, err := s.Get(t.Context(), "a")
	wantError(t, err, "NoSuchKey")
}

// The target of such a redirect contains the bucket, and is no endpoint.
func TestRedirectOfS3KeepsItsCode(t *testing.T) {
	server := fakes3.Start(t, false)
	server.Inject(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Location", "https://backups.s3.test/")
		w.Header().Set("X-Amz-Request-Id", "1")
		w.WriteHeader(http.StatusTemporaryRedirect)
		fmt.Fprint(w, "<Error><Code>TemporaryRedirect</Code></Error>")
	})
	wantError(t, open(t, server, "p", Options{}).Delete(t.Context(), "a"), "TemporaryRedirect")
}
