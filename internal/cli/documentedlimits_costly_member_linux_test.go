//go:build netns

package cli_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/fakes3"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// inOwnNetwork runs test in a new process, whose network has only loopback.
func inOwnNetwork(t *testing.T, test func()) {
	need.Root(t)
	if !cluster.Isolated() {
		noError(t, cluster.RunIsolated("-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout=5m"))
		return
	}
	t.Setenv("CONCORD_PROFILE_DIR", t.TempDir())
	test()
}

func commandOutput(ctx context.Context, args ...string) (string, error) {
	var out, messages strings.Builder
	if cli.Run(ctx, args, cmdutil.Streams{In: strings.NewReader(""), Out: &out, Err: &messages}) != 0 {
		return "", errors.New(messages.String())
	}
	return out.String(), nil
}

// servedMember is a running 'concord serve'.
type servedMember struct {
	t    *testing.T
	addr string
	stop func()
}

func (m servedMember) run(args ...string) error {
	_, err := commandOutput(m.t.Context(), append(args, "--endpoints", m.addr)...)
	return err
}

// statusField returns the first field with this name in the member's status, at any level.
func (m servedMember) statusField(name string) string {
	resp, err := http.Get("http://" + m.addr + "/v1/cluster/status")
	noError(m.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	noError(m.t, err)
	match := regexp.MustCompile(`"` + name + `":"?(\w+)`).FindSubmatch(text)
	if match == nil {
		m.t.Fatalf("no %s in %s", name, text)
	}
	return string(match[1])
}

// serveWith returns when the member has accepted a write, or has failed to start.
func serveWith(t *testing.T, flags ...string) (servedMember, error) {
	ctx, cancel := context.WithCancelCause(t.Context())
	var running sync.WaitGroup
	m := servedMember{t: t, addr: loopback.For(t), stop: func() {
		cancel(nil)
		running.Wait()
	}}
	args := append([]string{"serve", "--data-dir", t.TempDir(), "--client-addr", m.addr, "--dns-addr", "off"}, flags...)
	running.Go(func() {
		_, err := commandOutput(ctx, args...)
		cancel(err)
	})
	t.Cleanup(m.stop)
	poll.Until(t, "the member works or has ended", func() bool {
		_, err := commandOutput(ctx, "put", "started", "1", "--endpoints", m.addr)
		return err == nil || ctx.Err() != nil
	})
	return m, context.Cause(ctx)
}

func mustServe(t *testing.T, flags ...string) servedMember {
	m, err := serveWith(t, flags...)
	noError(t, err)
	return m
}

func TestCostlyNumbersOfServeSettings(t *testing.T) {
	inOwnNetwork(t, func() {
		try := func(flag string, value any) error {
			m, err := serveWith(t, flag, fmt.Sprint(value))
			m.stop()
			return err
		}
		noError(t, try("--memory-limit", 64<<20))
		wantRefusal(t, try("--memory-limit", 64<<20-1), "at least 64MiB")
		bothSides(t, 1<<20, "1048576", func(n int) error { return try("--config", inputFile(t, "a.yaml", withEmptyLines("name: a", n))) })
		bothSides(t, 1<<30, "1GiB", func(n int) error { return try("--max-request-bytes", n) })
		bothSides(t, 64<<10, "64KiB", func(n int) error { return try("--max-key-bytes", n) })
		m := mustServe(t, "--max-key-bytes", "64KiB")
		bothSides(t, 64<<10, "65536", func(n int) error { return m.run("put", strings.Repeat("k", n), "v") })
	})
}

func TestCostlyNumberOfDefaultMemory(t *testing.T) {
	inOwnNetwork(t, func() {
		limitWith := func(flags ...string) (limit float64) {
			m := mustServe(t, flags...)
			defer m.stop()
			_, err := fmt.Sscan(m.statusField("limit_bytes"), &limit)
			noError(t, err)
			return limit
		}
		if got := fmt.Sprintf("%.1f", 50*limitWith()/limitWith("--memory-limit", "50%")); got != "75.0" {
			t.Errorf("the default limit is %s %% of the memory, want 75", got)
		}
	})
}

// A member disconnects a stalled upload only if another request waits for its memory.
func TestCostlyNumbersOfMemoryForRequests(t *testing.T) {
	inOwnNetwork(t, func() {
		for limit, pool := range map[string]int{"1GiB": 256 << 20, "4GiB": 512 << 20} {
			bothSides(t, 1<<20, "disconnected", func(n int) error {
				m := mustServe(t, "--memory-limit", limit, "--max-request-bytes", "128MiB")
				defer m.stop()
				upload := func(size, sent int) net.Conn {
					conn, err := net.Dial("tcp", m.addr)
					noError(t, err)
					_, err = fmt.Fprintf(conn, "PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s",
						size, make([]byte, sent))
					noError(t, err)
					return conn
				}
				// HTTP bodies count four times. The buffers of a socket hold less than 16 MiB.
				stalled := upload(pool/4-1<<20, 16<<20)
				defer stalled.Close()
				defer upload(n, n).Close()
				poll.Until(t, "the second upload is stored", func() bool { return m.run("get", "k") == nil })
				noError(t, stalled.SetDeadline(time.Now().Add(time.Second)))
				if _, err := stalled.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
					return errors.New("disconnected")
				}
				return nil
			})
		}
	})
}

func TestCostlyNumbersOfInitAndInvite(t *testing.T) {
	inOwnNetwork(t, func() {
		t.Setenv("CONCORD_NO_MULTICAST", "true")
		t.Setenv("CONCORD_DNS_ADDR", "off")
		t.Setenv("CONCORD_GOSSIP_ADDR", "127.0.0.1:0")
		dir, name := t.TempDir(), strings.Repeat("a", 50)
		args := []string{"init", "--start", dir, "--name", "n1", "--client-addr", loopback.For(t), "--peer-addr", loopback.For(t)}
		_, err := commandOutput(t.Context(), append(args, "--cluster", name+"a")...)
		wantRefusal(t, err, "at most 50")

		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() {
			if _, err := commandOutput(t.Context(), append(args, "--cluster", name)...); t.Context().Err() == nil {
				t.Errorf("the member has ended: %v", err)
			}
		})
		invite := func(seconds int) error {
			_, err := commandOutput(t.Context(), "cluster", "invite", "--profile", dir, "--ttl", fmt.Sprint(seconds, "s"))
			return err
		}
		cluster.Until(t, "create a join token", func(context.Context) error { return invite(3600) })
		bothSides(t, 365*24*3600, "--ttl", invite)
	})
}

// Each restored time is 1.2 s after one write, and directly before the next.
func TestCostlyNumberOfRestorePrecision(t *testing.T) {
	inOwnNetwork(t, func() {
		m, dir := mustServe(t), t.TempDir()
		noError(t, m.run("backup", "schedule", dir))
		cluster.Until(t, "verify the first backup", func(ctx context.Context) error {
			_, err := commandOutput(ctx, "backup", "verify", dir)
			return err
		})
		var times []time.Time
		for i := range 5 {
			noError(t, m.run("put", "k", fmt.Sprint("value", i)))
			time.Sleep(1200 * time.Millisecond)
			times = append(times, time.Now())
		}
		noError(t, m.run("put", "k", "last"))
		m.stop() // uploads the last changes
		for i, at := range times {
			got, err := commandOutput(t.Context(), "backup", "dump", dir, "--at", at.Format(time.RFC3339Nano))
			if want := fmt.Sprint("value", i); !strings.Contains(got, want) {
				t.Errorf("got %q and %v, want %s", got, err, want)
			}
		}
	})
}

// The file has a little more than 1 MiB, and expands to n MiB.
func TestCostlyNumberOfExpandedBytes(t *testing.T) {
	inOwnNetwork(t, func() {
		m := mustServe(t, "--max-request-bytes", "256MiB")
		bothSides(t, 128+8, "more than 136 MiB", func(n int) error {
			var text strings.Builder
			text.WriteString("a: &a " + strings.Repeat("a", 1<<20) + "\n")
			for i := range n - 1 {
				fmt.Fprintf(&text, "k%d: *a\n", i)
			}
			return m.run("apply", "--prefix", "app/", "-f", inputFile(t, "a.yaml", text.String()), "--timeout", "2m")
		})
	})
}

func TestCostlyNumberOfProfileBytes(t *testing.T) {
	inOwnNetwork(t, func() {
		m := mustServe(t)
		text := fmt.Sprintf(`{"version":1,"endpoints":["http://%s"],"cluster_id":%q}`, m.addr, m.statusField("cluster_id"))
		bothSides(t, 1<<20, "1 MiB", func(n int) error {
			t.Setenv("CONCORD_PROFILE_DIR", filepath.Dir(inputFile(t, "a.json", withEmptyLines(text, n))))
			_, err := commandOutput(t.Context(), "get", "started", "--profile", "a")
			return err
		})
	})
}

func TestCostlyNumbersOfBackupFiles(t *testing.T) {
	run, dir := commandRunner(t), t.TempDir()
	plain, encrypted := filepath.Join(dir, "plain"), filepath.Join(dir, "encrypted")
	//lint:ignore SA1019 most users have such a key
	key, err := age.GenerateX25519Identity()
	noError(t, err)
	noError(t, run("backup", "create", encrypted, "--recipient", key.Recipient().String()))
	bothSides(t, 1<<20, "1 MiB", func(n int) error {
		_, err := commandOutput(t.Context(), "backup", "verify", encrypted,
			"--identity", inputFile(t, "key", withEmptyLines(key.String(), n)))
		return err
	})

	noError(t, run("backup", "create", plain))
	backup, err := os.ReadFile(plain)
	noError(t, err)
	// The upper five bits of a window descriptor are an exponent; the next window has 144 MiB.
	bothSides(t, (27-10)<<3, "window", func(window int) error {
		lastRawBlock := len(backup)<<3 | 1
		header := []byte{0x28, 0xb5, 0x2f, 0xfd, 0, byte(window), byte(lastRawBlock), byte(lastRawBlock >> 8), byte(lastRawBlock >> 16)}
		_, err := commandOutput(t.Context(), "backup", "verify", inputFile(t, "a.zst", string(header)+string(backup)))
		return err
	})
}

// serveWithBucket starts a member whose uploads to S3 pass through onUpload.
func serveWithBucket(t *testing.T, onUpload fakes3.Fault) servedMember {
	s3 := fakes3.Start(t, false)
	s3.Inject(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodPut {
			onUpload(w, r, next)
		} else {
			next.ServeHTTP(w, r)
		}
	})
	return mustServe(t, "--backup-s3-endpoint", s3.URL, "--backup-s3-region", "test", "--backup-s3-credentials", fakes3.CredentialsFile(t))
}

func (m servedMember) scheduleBackups() error {
	return m.run("backup", "schedule", "s3://"+fakes3.Bucket+"/p", "--timeout", "1m")
}

func TestCostlyNumberOfS3PartBytes(t *testing.T) {
	inOwnNetwork(t, func() {
		for sizeKiB, wantParts := range map[int]bool{8100: false, 8200: true} {
			var first atomic.Pointer[http.Request]
			m := serveWithBucket(t, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				next.ServeHTTP(w, r)
				if r.ContentLength > 1<<20 {
					first.CompareAndSwap(nil, r)
				}
			})
			value := make([]byte, sizeKiB<<10)
			_, _ = rand.NewChaCha8([32]byte{}).Read(value) // never fails
			noError(t, m.run("put", "k", "v"+string(value)))
			noError(t, m.scheduleBackups())
			poll.Until(t, "the member uploads a backup", func() bool { return first.Load() != nil })
			m.stop()
			if r := first.Load(); r.URL.Query().Has("partNumber") != wantParts || (r.ContentLength == 8<<20) != wantParts {
				t.Errorf("%d KiB: %d bytes went to %v, want a part of 8 MiB: %v", sizeKiB, r.ContentLength, r.URL, wantParts)
			}
		}
	})
}

// S3 delays the first two uploads after the test of the destination.
func TestCostlyNumberOfS3Time(t *testing.T) {
	inOwnNetwork(t, func() {
		delays := []time.Duration{16 * time.Second, 14 * time.Second}
		var uploads atomic.Int64
		var scheduled atomic.Bool
		abandoned := []chan bool{make(chan bool, 1), make(chan bool, 1)}
		m := serveWithBucket(t, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			next.ServeHTTP(w, r) // the response stays in a buffer until this function returns
			if !scheduled.Load() {
				return
			}
			if i := uploads.Add(1) - 1; i < 2 {
				time.Sleep(delays[i])
				abandoned[i] <- r.Context().Err() != nil
			}
		})
		noError(t, m.scheduleBackups())
		scheduled.Store(true)
		noError(t, m.run("put", "k", "v"))
		for i, delay := range delays {
			if got := <-abandoned[i]; got != (delay > 15*time.Second) {
				t.Errorf("after %v, the member has abandoned the request: %v", delay, got)
			}
		}
	})
}

func TestCostlyNumberOfS3Attempts(t *testing.T) {
	inOwnNetwork(t, func() {
		bothSides(t, 3, "Reduce the rate", func(failures int) error {
			var uploads atomic.Int64
			m := serveWithBucket(t, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if uploads.Add(1) > int64(failures) {
					next.ServeHTTP(w, r)
					return
				}
				fakes3.Refuse(w, http.StatusServiceUnavailable, "SlowDown", "Reduce the rate.")
			})
			defer m.stop()
			return m.scheduleBackups()
		})
	})
}
