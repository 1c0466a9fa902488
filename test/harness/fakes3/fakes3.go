// Package fakes3 runs an S3 server in memory, on loopback, whose responses a test can replace.
package fakes3

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// These constants are the name of the fake S3 server's only bucket, and the credentials in
// [CredentialsFile]. The server accepts any other credentials too.
const (
	Bucket    = "backups"
	AccessKey = "test-access-key"
	SecretKey = "test/secret+key"
)

// Fault is a function that handles a request in place of the S3 server, to simulate a failure. It
// can also pass the request on to the normal handler, which is its last argument.
type Fault func(w http.ResponseWriter, r *http.Request, server http.Handler)

// Server is a running server.
type Server struct {
	*httptest.Server
	fault atomic.Pointer[Fault]
}

// NewHandler returns a server with an empty [Bucket].
func NewHandler() (http.Handler, error) {
	backend := s3mem.New()
	return gofakes3.New(backend).Server(), backend.CreateBucket(Bucket)
}

// Start starts a server that runs until the end of the test.
func Start(tb testing.TB, secure bool) *Server {
	tb.Helper()
	server, err := NewHandler()
	if err != nil {
		tb.Fatal(err)
	}
	s := new(Server)
	s.Inject(nil)
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fault := *s.fault.Load(); fault != nil {
			fault(w, r, server)
			return
		}
		server.ServeHTTP(w, r)
	}))
	if secure {
		s.StartTLS()
	} else {
		s.Server.Start()
	}
	tb.Cleanup(s.Close)
	return s
}

// Inject applies a fault to all further requests. nil ends it.
func (s *Server) Inject(f Fault) { s.fault.Store(&f) }

// Refuse writes an error of S3.
func Refuse(w http.ResponseWriter, status int, code, message string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", code, message)
}

// CredentialsFile writes a file with credentials. A test must pass it to the client: without such a
// file, the client searches the machine for credentials, and could contact the metadata service of
// a cloud.
func CredentialsFile(tb testing.TB) string {
	tb.Helper()
	tb.Setenv("AWS_PROFILE", "")
	file := filepath.Join(tb.TempDir(), "credentials")
	text := fmt.Sprintf("[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n", AccessKey, SecretKey)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		tb.Fatal(err)
	}
	return file
}
