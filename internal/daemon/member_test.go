package daemon

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// TestSafeStart checks all combinations of environment, address, TLS, --insecure, kind of cluster
// and secret: unsafe ones are rejected, and the log contains a warning for settings that reduce the
// security.
func TestSafeStart(t *testing.T) {
	dir := t.TempDir()
	secret := filepath.Join(dir, "secret")
	if err := os.WriteFile(secret, []byte("0123456789abcdef0123456789\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	peers := []string{"n1=127.0.0.1:2380", "n2=127.0.0.1:2480"}
	seen := map[string]int{}
	for _, env := range []string{"dev", "prod"} {
		for _, addr := range []string{"127.0.0.1:2379", "localhost:2379", "[::1]:2379", "0.0.0.0:2379", "10.0.0.1:2379", ":2379"} {
			for _, security := range []string{"none", "tls", "mtls"} {
				for _, insecure := range []bool{false, true} {
					for _, kind := range []string{"single", "list", "cluster"} {
						for _, secrets := range []bool{false, true} {
							s := DefaultSettings()
							s.Env, s.Name, s.ClientAddr, s.Insecure, s.DataDir = env, "n1", addr, insecure, dir
							if security != "none" {
								s.TLS.Cert, s.TLS.Key = "server.pem", "server.key"
							}
							if security == "mtls" {
								s.TLS.ClientCA = "ca.pem"
							}
							if secrets {
								s.Cluster.SecretFile = secret
							}
							switch kind {
							case "list":
								s.Peers.All = peers
							case "cluster":
								s.Cluster.Name = "c"
							}
							open := !strings.HasPrefix(addr, "127.") && !strings.HasPrefix(addr, "local") && !strings.HasPrefix(addr, "[::1]")
							want, warning := "", ""
							switch {
							case kind == "cluster" && !secrets:
								want = "requires a cluster secret"
							case open && security == "none" && !insecure:
								want = "connections from the network without TLS"
							case kind == "list" && env == "prod" && !secrets:
								want = "with --peers requires a cluster secret"
							case open && security == "none":
								warning = "INSECURE"
							case open && security == "tls" && env == "dev":
								warning = "OPEN"
							}
							settings := fmt.Sprintf("--env %s --client-addr %s, security %s, --insecure %v, kind %s, secret %v", env, addr, security, insecure, kind, secrets)
							got := outcome(&s)
							if want == "" && got != "starts" || !strings.Contains(got, want) {
								t.Errorf("%s: result %q, want %q", settings, got, want)
							}
							seen[want+warning]++
							if want != "" {
								continue
							}
							var log strings.Builder
							s.TLS.Key = "" // the file does not exist
							s.logSecurityWarnings(slog.New(slog.NewTextHandler(&log, nil)))
							if lines := strings.Count(log.String(), "\n"); (warning == "") != (lines == 0) || lines > 1 || !strings.Contains(log.String(), warning) {
								t.Errorf("%s: log %q, want %q", settings, log.String(), warning)
							}
						}
					}
				}
			}
		}
	}
	if len(seen) != 6 {
		t.Errorf("%d different results, want 6: %v", len(seen), seen)
	}
}

func outcome(s *Settings) string {
	if err := s.Check(); err != nil {
		return err.Error()
	}
	return "starts"
}

// TestSecretFiles uses files that other users can read. With --env prod they are rejected,
// otherwise the log contains a warning.
func TestSecretFiles(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string, mode os.FileMode) string {
		path := filepath.Join(dir, name)
		if err := certs.CreateFile(path, []byte(text), mode); err != nil {
			t.Fatal(err)
		}
		return path
	}
	secret := "0123456789abcdef0123456789\n"
	good, open := file("good", secret, 0o600), file("open", secret, 0o644)
	token, openToken := file("token", kv.NewSecretToken()+"\n", 0o600), file("open-token", kv.NewSecretToken()+"\n", 0o640|0o004)
	wrong := file("wrong", "sk_concord_x\n", 0o600)
	key := file("key", "x", 0o644)
	for _, c := range []struct {
		env, secret, token, want, warning string
	}{
		{"prod", good, token, "starts", "private key of a certificate"},
		{"prod", open, token, "chmod 600", ""},
		{"dev", open, "", "starts", "can read the cluster secret"},
		{"prod", good, openToken, "chmod 600", ""},
		{"prod", good, wrong, "invalid auth token", ""},
		{"prod", good, filepath.Join(dir, "nowhere"), "no such file", ""},
		{"prod", filepath.Join(dir, "nowhere"), "", "no such file", ""},
		{"prod", file("empty", "\n", 0o600), "", "contains no secret", ""},
		{"dev", good, token, "requires --env prod", ""},
	} {
		s := DefaultSettings()
		s.Env, s.Name, s.DataDir = c.env, "n1", dir
		s.Cluster.Name, s.Cluster.SecretFile, s.Auth.RootTokenFile = "c", c.secret, c.token
		s.TLS.Cert, s.TLS.Key = key, key
		if got := outcome(&s); !strings.Contains(got, c.want) {
			t.Errorf("%+v: result %q", c, got)
		} else if strings.Contains(got, strings.TrimSpace(secret)) || strings.Contains(got, "sk_concord_x") {
			t.Errorf("%+v: the error contains the secret: %s", c, got)
		}
		if c.warning == "" {
			continue
		}
		var log strings.Builder
		s.logSecurityWarnings(slog.New(slog.NewTextHandler(&log, nil)))
		if !strings.Contains(log.String(), c.warning) {
			t.Errorf("%+v: log %q", c, log.String())
		}
	}
}

func TestAdvertiseSettings(t *testing.T) {
	for addr, want := range map[string]string{"10.0.0.1:2379": "starts", "n1.example.com:2379": "starts", "0.0.0.0:2379": "invalid value", "[::]:2379": "invalid value", ":2379": "invalid value", "n1": "invalid value"} {
		s := DefaultSettings()
		s.Advertise = []string{addr}
		if got := outcome(&s); !strings.Contains(got, want) {
			t.Errorf("--client-advertise %s: result %q, want %q", addr, got, want)
		}
	}
}

func TestMinVersion(t *testing.T) {
	for value, want := range map[string]string{"1.3": "starts", "1.2": "starts", "1.1": "must be 1.3 or 1.2", "": "must be 1.3 or 1.2"} {
		s := DefaultSettings()
		s.TLS.MinVersion = value
		if got := outcome(&s); !strings.Contains(got, want) {
			t.Errorf("--tls-min-version %q: result %q, want %q", value, got, want)
		}
	}
}
