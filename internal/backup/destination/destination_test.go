package destination

import (
	"bytes"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/fakes3"
	"github.com/concord-kv/concord/test/harness/need"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got the error %v, want one with %q", err, text)
	}
}

// open opens a prefix of the server. The credentials file prevents the search for other
// credentials.
func open(t *testing.T, server *fakes3.Server, prefix string, o Options) Store {
	t.Helper()
	o.Endpoint, o.Region = server.URL, "test"
	if o.CredentialsFile == "" {
		o.CredentialsFile = fakes3.CredentialsFile(t)
	}
	s, err := Open("s3://"+fakes3.Bucket+"/"+prefix, o)
	must(t, err)
	return s
}

func put(t *testing.T, s Store, name string, data []byte) error {
	return s.Put(t.Context(), name, func(w io.Writer) error {
		for part := range slices.Chunk(data, 100_000) {
			if _, err := w.Write(part); err != nil {
				return err
			}
		}
		return nil
	})
}

func checkContent(t *testing.T, s Store, name string, want []byte) {
	t.Helper()
	r, err := s.Get(t.Context(), name)
	must(t, err)
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s: got %d bytes and the error %v, want the %d written bytes", name, len(got), err, len(want))
	}
}

func checkNames(t *testing.T, s Store, dir, after string, want ...string) {
	t.Helper()
	objects, err := s.List(t.Context(), dir, after)
	must(t, err)
	var got []string
	for _, o := range objects {
		got = append(got, o.Name)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Fatalf("list of %q after %q: got %q, want %q", dir, after, got, want)
	}
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

func TestStores(t *testing.T) {
	dir, err := Open(filepath.Join(t.TempDir(), "new", "dir"), Options{})
	must(t, err)
	server := fakes3.Start(t, false)
	must(t, put(t, open(t, server, "my prod2", Options{}), "a/log/1", []byte("of a prefix that starts equally")))
	for _, s := range []Store{dir, WithDeadlines(&directory{root: t.TempDir()}, time.Hour), open(t, server, "/my prod//", Options{})} {
		checkNames(t, s, "", "")
		for name, size := range map[string]int{"a/log/1": 1, "a/log/2": partSize, "a/full/1": partSize + 1, "b/log/1": smallObject + 1} {
			must(t, put(t, s, name, randomBytes(size)))
			checkContent(t, s, name, randomBytes(size))
		}
		failure := errors.New("the source fails")
		err := s.Put(t.Context(), "a/log/3", func(w io.Writer) error {
			w.Write(make([]byte, partSize+1))
			return failure
		})
		if !errors.Is(err, failure) {
			t.Fatalf("%v: got %v, want %v", s, err, failure)
		}
		checkNames(t, s, "", "", "a/full/1", "a/log/1", "a/log/2", "b/log/1")
		checkNames(t, s, "a/log/", "a/log/1", "a/log/2")
		must(t, errors.Join(s.Delete(t.Context(), "a/log/1"), s.Delete(t.Context(), "a/log/1")))
		checkNames(t, s, "a/", "", "a/full/1", "a/log/2")
		if _, err := s.Get(t.Context(), "a/log/1"); err == nil {
			t.Errorf("%v: got no error for a deleted object", s)
		}
	}
	if uploads, err := open(t, server, "", Options{}).(*bucket).core.ListMultipartUploads(t.Context(), fakes3.Bucket, "", "", "", "", 9); len(uploads.Uploads) > 0 {
		t.Errorf("incomplete uploads: got %v and the error %v, want none", uploads.Uploads, err)
	}
}

func TestDirectoryLeavesSpace(t *testing.T) {
	calls := 0
	s, err := Open(t.TempDir(), Options{CheckSpace: func(string) error {
		calls++
		if calls > 1 {
			return errors.New("no space")
		}
		return nil
	}})
	must(t, err)
	wantError(t, put(t, s, "a/full/1", make([]byte, 2*syncBytes)), "no space")
	checkNames(t, s, "", "")
}

// everySecond applies a fault to every second request.
func everySecond(fault fakes3.Fault) fakes3.Fault {
	var count atomic.Int64
	return func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if count.Add(1)%2 == 1 {
			fault(w, r, server)
			return
		}
		server.ServeHTTP(w, r)
	}
}

func throttle(w http.ResponseWriter, r *http.Request, _ http.Handler) {
	io.Copy(io.Discard, r.Body)
	fakes3.Refuse(w, http.StatusServiceUnavailable, "SlowDown", "Reduce the rate.")
}

func TestThrottling(t *testing.T) {
	need.Long(t)
	server := fakes3.Start(t, false)
	s := open(t, server, "p", Options{})
	server.Inject(everySecond(throttle))
	data := randomBytes(partSize + 1)
	must(t, put(t, s, "a", data))
	checkContent(t, s, "a", data)
	checkNames(t, s, "", "", "a")
	must(t, s.Delete(t.Context(), "a"))
	server.Inject(throttle)
	wantError(t, put(t, s, "a", data[:1]), "SlowDown")
}

func TestTimeouts(t *testing.T) {
	need.Long(t)
	defer func(d time.Duration) { stallTimeout = d }(stallTimeout)
	stallTimeout = 500 * time.Millisecond
	server := fakes3.Start(t, false)
	s := open(t, server, "p", Options{})
	hang := func(_ http.ResponseWriter, r *http.Request, _ http.Handler) {
		io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}
	var hung atomic.Bool // only one request hangs, because a busy machine can cause further timeouts
	server.Inject(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if hung.Swap(true) {
			server.ServeHTTP(w, r)
		} else {
			hang(w, r, server)
		}
	})
	data := randomBytes(100_000)
	must(t, put(t, s, "a", data))

	// The first response stalls in the middle, and the second one breaks.
	var requests atomic.Int64
	server.Inject(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		whole := httptest.NewRecorder()
		server.ServeHTTP(whole, r)
		for name, values := range whole.Header() {
			w.Header()[name] = values
		}
		w.WriteHeader(whole.Code)
		w.Write(whole.Body.Next(40_000))
		w.(http.Flusher).Flush()
		if requests.Add(1) == 1 {
			<-r.Context().Done()
		}
	})
	checkContent(t, s, "a", data)

	server.Inject(hang)
	wantError(t, put(t, s, "b", data), "timeout")
}

func TestPagedLists(t *testing.T) {
	server := fakes3.Start(t, false)
	s := open(t, server, "p", Options{})
	var names []string
	for i := range 7 {
		names = append(names, fmt.Sprint("a/log/", i))
		must(t, put(t, s, names[i], []byte("x")))
	}
	var pages atomic.Int64
	paged := func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		pages.Add(1)
		r.URL.RawQuery += "&max-keys=2"
		server.ServeHTTP(w, r)
	}
	server.Inject(paged)
	checkNames(t, s, "", "", names...)
	if got := pages.Load(); got < 4 {
		t.Errorf("pages: got %d, want at least 4", got)
	}
	checkNames(t, s, "a/log/", names[1], names[2:]...)

	// An incomplete list would look like a gap.
	server.Inject(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if r.URL.Query().Get("continuation-token") != "" {
			fakes3.Refuse(w, http.StatusForbidden, "AccessDenied", "No second page.")
			return
		}
		paged(w, r, server)
	})
	_, err := s.List(t.Context(), "", "")
	wantError(t, err, "No second page.")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = s.List(ctx, "", "")
	wantError(t, err, "canceled")
}

func TestCustomAuthority(t *testing.T) {
	server := fakes3.Start(t, true)
	wantError(t, put(t, open(t, server, "p", Options{}), "a", []byte("x")), "certificate")
	file := filepath.Join(t.TempDir(), "ca.pem")
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	must(t, os.WriteFile(file, []byte("\ufeff"+strings.ReplaceAll(string(text), "\n", "\r\n")), 0o600))
	must(t, put(t, open(t, server, "p", Options{CAFile: file}), "a", []byte("x")))
	t.Setenv("AWS_CA_BUNDLE", file)
	checkContent(t, open(t, server, "p", Options{}), "a", []byte("x"))
}

func TestErrorsContainNoCredentials(t *testing.T) {
	server := fakes3.Start(t, false)
	server.Inject(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		fakes3.Refuse(w, http.StatusForbidden, "SignatureDoesNotMatch", r.Header.Get("Authorization")+fakes3.SecretKey)
	})
	s := open(t, server, "p", Options{})
	_, getErr := s.Get(t.Context(), "a")
	_, listErr := s.List(t.Context(), "", "")
	errs := []error{getErr, listErr, put(t, s, "a", []byte("x")), put(t, s, "a", make([]byte, partSize+1)), s.Delete(t.Context(), "a")}

	broken := filepath.Join(t.TempDir(), "credentials")
	must(t, os.WriteFile(broken, []byte("[default]\n"+fakes3.SecretKey+"\n"), 0o600))
	errs = append(errs, put(t, open(t, server, "p", Options{CredentialsFile: broken}), "a", []byte("x")))

	user := fakes3.AccessKey + ":" + fakes3.SecretKey + "@"
	for location, endpoint := range map[string]string{
		"s3://" + user + "backups/p": server.URL, "https://" + user + "127.0.0.1/backups": server.URL,
		"s3://backups/p?key=" + fakes3.SecretKey: server.URL, "s3://backups/p": "http://" + user + "127.0.0.1",
		"s3://": server.URL, "s3:/backups": server.URL, "s3://backups/../p": server.URL, "s3://backups/q": server.URL + "/backups",
	} {
		_, err := Open(location, Options{Endpoint: endpoint, CredentialsFile: broken})
		errs = append(errs, err)
	}
	for i, err := range errs {
		if err == nil || strings.Contains(err.Error(), fakes3.AccessKey) || strings.Contains(err.Error(), fakes3.SecretKey) {
			t.Errorf("case %d: got %v, want an error without credentials", i, err)
		}
	}
}

func TestRemoteAddressIsNoDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, location := range []string{"nas:/export/b", "user@nas:b", "~/b", "~admin/b", "s3//bucket/p", " s3://bucket", "gs:/bucket"} {
		_, err := Open(location, Options{})
		wantError(t, err, "must be a directory or s3://")
	}
	must(t, os.Mkdir("~used", 0o700))
	for _, location := range []string{"b", "s3/b", "./nas:/b", "b/12:00", "b//c", "~used"} {
		_, err := Open(location, Options{})
		must(t, err)
	}
}

// The client computes a signed URL without a request, because it knows the region.
func TestConfiguredEndpointIsKept(t *testing.T) {
	for _, host := range []string{"s3.eu-west-1.amazonaws.com", "s3.dualstack.eu-west-1.amazonaws.com"} {
		b, err := openBucket("backups", Options{Endpoint: host, Region: "eu-west-1", CredentialsFile: fakes3.CredentialsFile(t)})
		must(t, err)
		b.credentials.transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
		u, err := b.core.PresignedGetObject(t.Context(), b.name, "a", time.Minute, nil)
		must(t, err)
		if u.Host != "backups."+host {
			t.Errorf("with the endpoint %s, requests go to %s", host, u.Host)
		}
	}
}

// Only the entries that readDir returns stay in memory.
func TestOldUploadsAreDroppedWhileListing(t *testing.T) {
	d := &directory{root: t.TempDir()}
	must(t, put(t, d, "a/log/0000", nil))
	for i := 1; i < 2100; i++ {
		must(t, os.WriteFile(d.path(fmt.Sprintf("a/log/%04d", i)), nil, 0o600))
	}
	if entries, err := d.readDir(t.Context(), "a/log/", "a/log/1999"); len(entries) != 100 || err != nil {
		t.Errorf("got %d entries and the error %v, want 100", len(entries), err)
	}
	checkNames(t, d, "", "a/log/2097", "a/log/2098", "a/log/2099")
}
