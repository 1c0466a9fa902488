package proxies

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	must(t, err)
	return string(text)
}

// site is a member with TLS, and a directory with its keys and the programs of the proxies.
type site struct {
	dir, keys, program, member string
	trust                      *tls.Config
}

func (s *site) concord(args ...string) *exec.Cmd {
	cmd := exec.Command(s.program, args...)
	cmd.Env = []string{"HOME=" + s.dir, "CONCORD_PROFILE_DIR=" + s.dir}
	return cmd
}

func (s *site) client(addr string, args ...string) (string, error) {
	out, err := s.concord(append(args, "--endpoints", "https://"+addr, "--tls-ca", s.keys+"/ca.pem")...).CombinedOutput()
	return string(out), err
}

func newSite(t *testing.T) *site {
	s := prepareSite(t)
	member := cluster.StartFor(t, s.concord(
		"serve", "--data-dir", s.dir+"/data", "--client-addr", "127.0.0.1:0", "--dns-addr", "off", "--tls-authority", s.keys))
	var err error
	s.member, err = member.WaitFor(regexp.MustCompile(` serves clients at \S*(127\.0\.0\.1:\d+)`))
	must(t, err)
	return s
}

// prepareSite creates the directory, and starts no member.
func prepareSite(t *testing.T, packages ...string) *site {
	need.Root(t)
	_, err := exec.LookPath("apt-get")
	need.That(t, err == nil, "Debian")
	s := &site{dir: t.TempDir(), program: cluster.ConcordFor(t), trust: &tls.Config{RootCAs: x509.NewCertPool()}}
	s.keys = filepath.Join(s.dir, "keys")
	must(t, cluster.UnpackDebian(t.Context(), append(packages, "haproxy", "nginx"), s.dir))
	must(t, s.concord("init", s.keys).Run())
	must(t, os.WriteFile(s.keys+"/proxy.pem", []byte(read(t, s.keys+"/server.pem")+read(t, s.keys+"/server.key")), 0o600))
	s.trust.RootCAs.AppendCertsFromPEM([]byte(read(t, s.keys+"/ca.pem")))
	return s
}

// proxyCommand returns the command for a proxy with its file from deploy. name is haproxy, nginx or
// nginx-tcp. edits are pairs of old and new texts.
func (s *site) proxyCommand(t *testing.T, name string, edits ...string) *exec.Cmd {
	dir := t.TempDir()
	file := filepath.Join(dir, "config")
	const nginxStart = "daemon off; master_process off; pid pid; events {}\n"
	program, args := "nginx", []string{"-p", dir, "-c", file, "-e", "stderr"}
	var config string
	switch name {
	case "haproxy":
		program, args = name, []string{"-db", "-f", file}
		config = "global\n maxconn 100\n" + read(t, "../../../deploy/haproxy/members.cfg")
	case "nginx":
		config = nginxStart + "http { access_log off;\n"
		for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
			config += kind + "_temp_path " + kind + ";\n"
		}
		config += read(t, "../../../deploy/nginx/members.conf") + "}"
	default:
		module := filepath.Join(s.dir, "usr/lib/nginx/modules/ngx_stream_module.so")
		config = "load_module " + module + ";\n" + nginxStart + read(t, "../../../deploy/nginx/members-tcp.conf")
	}
	config = strings.NewReplacer(append(edits, "/etc/"+program, s.keys)...).Replace(config)
	must(t, os.WriteFile(file, []byte(config), 0o600))
	cmd := exec.Command(filepath.Join(s.dir, "usr/sbin", program), args...)
	cmd.Env = []string{cluster.DebianLibraries(s.dir)}
	return cmd
}

// startProxy starts a proxy before the member of the site, and returns its address.
func (s *site) startProxy(t *testing.T, name string, edits ...string) string {
	addr := loopback.For(t)
	edits = append(edits, "0.0.0.0:2379", addr)
	for _, host := range memberHosts {
		edits = append(edits, host+":2379", s.member)
	}
	cmd := s.proxyCommand(t, name, edits...)
	proxy := cluster.StartFor(t, cmd)
	t.Cleanup(proxy.Kill)
	cluster.Until(t, "the proxy", func(context.Context) error {
		if proxy.HasEnded() {
			t.Fatal("the proxy has ended")
		}
		conn, err := tls.Dial("tcp", addr, s.trust)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return addr
}

func (s *site) dial(t *testing.T, addr string) *grpc.ClientConn {
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(credentials.NewTLS(s.trust)))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (s *site) request(t *testing.T, http2 bool, method, url, body string) *http.Response {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	must(t, err)
	web := http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: s.trust.Clone(), ForceAttemptHTTP2: http2}}
	resp, err := web.Do(r)
	must(t, err)
	t.Cleanup(func() { _ = resp.Body.Close() })
	return resp
}

func TestProxies(t *testing.T) {
	s := newSite(t)
	for _, name := range []string{"haproxy", "nginx"} {
		t.Run(name, func(t *testing.T) {
			addr := s.startProxy(t, name)
			s.useGRPC(t, addr)
			s.useHTTP(t, "https://"+addr, false)
			s.useHTTP(t, "https://"+addr, true)
			s.abandonLock(t, addr, name)
			for _, args := range [][]string{{"put", "a", "1"}, {"get", "a"}, {"cluster", "status"}} {
				if out, err := s.client(addr, args...); err != nil {
					t.Errorf("%v: %v: %s", args, err, out)
				}
			}
		})
	}
	t.Run("HTTP to the wrong backend", func(t *testing.T) {
		addr := s.startProxy(t, "haproxy", "default_backend http", "default_backend grpc")
		cluster.Until(t, "the advice of doctor", func(context.Context) error {
			if resp := s.request(t, false, http.MethodGet, "https://"+addr+"/health", ""); resp.StatusCode != http.StatusUnsupportedMediaType {
				t.Fatalf("got %s", resp.Status)
			}
			if out, _ := s.client(s.member, "doctor"); !strings.Contains(out, "two backends") {
				return errors.New(out)
			}
			return nil
		})
	})
	for name, edit := range map[string][]string{"haproxy": {"alpn h2\n", "alpn h2,http/1.1\n"}, "nginx": {"location ~ ^/", "location ~ ^/x"}} {
		t.Run("gRPC to the wrong backend of "+name, func(t *testing.T) {
			_, err := pb.NewKVClient(s.dial(t, s.startProxy(t, name, edit...))).Put(t.Context(), &pb.PutRequest{Key: []byte("a")})
			if err == nil || !strings.Contains(err.Error(), "two backends") {
				t.Errorf("got %v, want the advice", err)
			}
		})
	}
}

func (s *site) useGRPC(t *testing.T, addr string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, key := s.dial(t, addr), []byte("grpc")
	watch, err := pb.NewWatchClient(conn).Watch(ctx)
	must(t, err)
	must(t, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}}))
	_, err = watch.Recv()
	must(t, err)
	for size := 1; size <= 2<<20; size *= 2 {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: key, Value: make([]byte, size)})
		must(t, err)
		change, err := watch.Recv()
		must(t, err)
		if got := len(change.Events[0].Kv.Value); got != size {
			t.Errorf("the event has %d bytes, want %d", got, size)
		}
	}
}

func (s *site) useHTTP(t *testing.T, base string, http2 bool) {
	const key, encodedKey = "a//b", "YS8vYg=="
	streams := map[string]*http.Response{
		"AAAAAAAA": s.request(t, http2, http.MethodGet, base+"/v1/watch?prefix="+key, ""),
		"QUFBQUFB": s.request(t, http2, http.MethodPost, base+"/v3/watch", `{"create_request":{"key":"`+encodedKey+`"}}`),
	}
	value := strings.Repeat("A", 2<<20)
	s.request(t, http2, http.MethodPut, base+"/v1/keys/"+key, value)
	for encodedValue, stream := range streams {
		if !regexp.MustCompile(encodedValue).MatchReader(bufio.NewReader(stream.Body)) {
			t.Errorf("%s has no event: %s", stream.Request.URL, stream.Status)
		}
		must(t, stream.Body.Close())
	}
	got, err := io.ReadAll(s.request(t, http2, http.MethodGet, base+"/v1/keys/"+key, "").Body)
	if err != nil || string(got) != value {
		t.Errorf("the key has the value %.200q: %v", got, err)
	}
	s.request(t, http2, http.MethodDelete, base+"/v1/keys/"+key, "")
}

func (s *site) abandonLock(t *testing.T, addr, name string) {
	path := "/v1/locks/" + name + "?ttl=1h&wait=1h"
	awaitKeys := func(want int64) {
		keys := pb.NewKVClient(s.dial(t, s.member))
		cluster.Until(t, "the keys of the lock", func(ctx context.Context) error {
			got, err := keys.Range(ctx, &pb.RangeRequest{Key: []byte(name + "/"), RangeEnd: []byte(name + "0")})
			if got.GetCount() != want {
				return fmt.Errorf("%d keys, want %d: %w", got.GetCount(), want, err)
			}
			return nil
		})
	}
	s.request(t, false, http.MethodPost, "https://"+addr+path, "")
	waiter, err := tls.Dial("tcp", addr, s.trust)
	must(t, err)
	_, err = fmt.Fprintf(waiter, "POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n", path)
	must(t, err)
	awaitKeys(2)
	must(t, waiter.Close())
	awaitKeys(1)
}
