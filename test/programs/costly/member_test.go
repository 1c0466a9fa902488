package costly

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/bystander"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	memoryLimit = 256 << 20
	// machineMemory is what the manual requires for this limit.
	machineMemory = memoryLimit * 4 / 3
)

// member is the process under test. It requires credentials.
type member struct {
	*cluster.Process
	t          *testing.T
	addr, root string
	// callers are the tokens of the costly clients: none, one without a permission for the keys
	// that they use, and one with it.
	callers    []string
	goroutines int // without clients
	responses  atomic.Int64
}

func (m *member) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func startMember(t *testing.T, concord string, cores int) *member {
	dir := t.TempDir()
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(concord, args...)
		cmd.Env = []string{"HOME=" + dir, "CONCORD_PROFILE_DIR=" + dir, fmt.Sprint("GOMAXPROCS=", cores)}
		return cmd
	}
	data := filepath.Join(dir, "data")
	m := &member{t: t, callers: []string{""}, Process: cluster.StartFor(t, command(
		"serve", "--env", "prod", "--data-dir", data, "--client-addr", "127.0.0.1:0", "--dns-addr", "off",
		"--memory-limit", fmt.Sprint(memoryLimit)))}
	go m.killIfHuge()
	var err error
	m.addr, err = m.WaitFor(regexp.MustCompile(` serves clients at ([0-9.:]+)`))
	m.must(err)
	cluster.Until(t, "authentication", func(ctx context.Context) error {
		root, _ := os.ReadFile(filepath.Join(data, "root.token")) // without it, the request fails
		m.root = strings.TrimSpace(string(root))
		_, err := m.request(ctx, http.MethodPut, "/v1/keys/good", nil)
		return err
	})
	for _, prefix := range []string{"other/", "own/"} {
		token, err := command("token", "create", "--endpoints", m.addr, "--token", m.root, "--prefix", prefix, "--allow", "readwrite").Output()
		m.must(err)
		m.callers = append(m.callers, strings.TrimSpace(string(token)))
	}
	m.goroutines, err = m.countGoroutines(t.Context())
	m.must(err)
	return m
}

// startBystander starts a light client with its own user and address.
func (m *member) startBystander() (stop func()) {
	const user, password = "bystander", "a password for one client"
	post := func(path, body string) string {
		response, err := m.request(m.t.Context(), http.MethodPost, "/v3/auth/"+path, strings.NewReader(body))
		m.must(err)
		return response
	}
	credentials := fmt.Sprintf(`{"name":%q,"password":%q}`, user, password)
	post("user/add", credentials)
	post("user/grant", fmt.Sprintf(`{"user":%q,"role":"root"}`, user))
	var login struct{ Token string }
	m.must(json.Unmarshal([]byte(post("authenticate", credentials)), &login))
	return bystander.Start(m.t, bystander.Config{Member: m.addr, From: "127.0.0.9", Token: login.Token, User: user, Password: password})
}

// peak returns the highest resident memory so far in bytes, or 0 if the process has ended.
func (m *member) peak() int64 {
	bytes, _ := m.Memory("VmHWM")
	return bytes
}

// killIfHuge protects the machine from a member that fails the test.
func (m *member) killIfHuge() {
	for !m.HasEnded() {
		if m.peak() > 4*memoryLimit {
			fmt.Fprintln(m, "the test kills the member at four times its memory limit")
			m.Kill()
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// request is a call of the well-behaved client.
func (m *member) request(ctx context.Context, method, path string, body io.Reader) (string, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+m.addr+path, body)
	if err != nil {
		return "", err
	}
	r.Close = true
	r.Header.Set("Authorization", "Bearer "+m.root)
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusMultipleChoices {
		return "", fmt.Errorf("%s %s: %s %s", method, path, resp.Status, text)
	}
	return string(text), err
}

// check ends the test unless the member has kept its limit and serves another client.
func (m *member) check(after string) {
	m.t.Helper()
	if m.HasEnded() || strings.Contains(m.Output(), "panic") {
		m.t.Fatalf("the member has stopped or panicked after %s", after)
	}
	if peak := m.peak(); peak > machineMemory {
		m.t.Fatalf("the member has used %d MiB after %s; its limit is %d MiB", peak>>20, after, memoryLimit>>20)
	}
	cluster.Until(m.t, "a write after "+after, func(ctx context.Context) error {
		_, err := m.request(ctx, http.MethodPost, "/v1/txn", strings.NewReader(`{"then":[{"delete_prefix":"own/"}]}`))
		if err == nil {
			_, err = m.request(ctx, http.MethodPut, "/v1/keys/good", strings.NewReader("1"))
		}
		return err
	})
}

// checkReleased waits until the calls have ended, and sends requests that each need a whole pool.
func (m *member) checkReleased() {
	m.t.Helper()
	if m.responses.Load() == 0 {
		m.t.Error("no costly client has received a response")
	}
	cluster.Until(m.t, "the end of the calls", func(ctx context.Context) error {
		n, err := m.countGoroutines(ctx)
		if n > m.goroutines+10 {
			return fmt.Errorf("%d goroutines, and %d before", n, m.goroutines)
		}
		return err
	})
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	defer cancel()
	withoutLength := io.MultiReader(strings.NewReader(string(elements(100_000)("unknown").body)))
	_, err := m.request(ctx, http.MethodPost, "/v3/kv/txn", withoutLength)
	m.must(err)
	m.must(sendGRPC(ctx, m.addr, request{target{path: "/etcdserverpb.KV/Range"}, fillsDecompression(""), m.root, whole}))
	m.check("the end of the calls")
}

var fillsDecompression = compressed(padded(memoryLimit / 8))

func (m *member) countGoroutines(ctx context.Context) (int, error) {
	metrics, err := m.request(ctx, http.MethodGet, "/metrics", nil)
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(metrics, "\ngo_goroutines ")
	number, _, _ := strings.Cut(rest, "\n")
	return strconv.Atoi(number)
}
