//go:build netns

package destination

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/fakes3"
)

// TestNetnsCredentials tests the search for credentials. It runs in a network namespace that has
// only loopback, without the variables of the caller, and all services of AWS are mocks on
// loopback.
func TestNetnsCredentials(t *testing.T) {
	if !cluster.Isolated() {
		must(t, cluster.RunIsolated("-test.run=^TestNetnsCredentials$", "-test.v"))
		return
	}
	testCredentials(t)
}

// startRoleServer starts a mock of the instance metadata service, the container service and STS.
// The first credentials of the instance have expired.
func startRoleServer(t *testing.T) (url string) {
	var issued atomic.Int64
	respond := func(w http.ResponseWriter, key string, valid time.Duration) {
		fmt.Fprintf(w, `{"Code":"Success","AccessKeyId":%q,"SecretAccessKey":"s","Token":"t","Expiration":%q}`,
			key, time.Now().Add(valid).UTC().Format(time.RFC3339))
	}
	const roles = "/latest/meta-data/iam/security-credentials/"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/container":
			respond(w, "container", time.Hour)
		case r.Method == http.MethodPost && r.FormValue("WebIdentityToken") == "pod-token":
			fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
				<AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>pod</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
				<Expiration>%s</Expiration></Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`,
				time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
		case r.Method == http.MethodPut && r.URL.Path == "/latest/api/token":
			fmt.Fprint(w, "session")
		case r.Header.Get("X-aws-ec2-metadata-token") != "session":
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path == roles:
			fmt.Fprint(w, "role")
		case issued.Add(1) == 1:
			respond(w, "expired", 0)
		default:
			respond(w, "instance", time.Hour)
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func testCredentials(t *testing.T) {
	roles, server := startRoleServer(t), fakes3.Start(t, false)
	var authorization atomic.Value
	server.Inject(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		authorization.Store(r.Header.Get("Authorization"))
		server.ServeHTTP(w, r)
	})
	token := filepath.Join(t.TempDir(), "token")
	must(t, os.WriteFile(token, []byte("pod-token"), 0o600))
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", roles)
	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	t.Setenv("AWS_REGION", "test")
	home := func(file, text string) string {
		dir := t.TempDir()
		must(t, os.Mkdir(filepath.Join(dir, ".aws"), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, ".aws", file), []byte(text), 0o600))
		return "HOME=" + dir
	}
	for _, c := range []struct{ name, variables, key, failure string }{
		{"instance", "", "instance", ""},
		{"variables", "AWS_ACCESS_KEY_ID=variable AWS_SECRET_ACCESS_KEY=s", "variable", ""},
		{"shared file", "AWS_SHARED_CREDENTIALS_FILE=" + fakes3.CredentialsFile(t), fakes3.AccessKey, ""},
		{"container", "AWS_CONTAINER_CREDENTIALS_FULL_URI=" + roles + "/container", "container", ""},
		{"pod", "AWS_WEB_IDENTITY_TOKEN_FILE=" + token + " AWS_ENDPOINT_URL_STS=" + roles, "pod", ""},
		{"half of a key", "AWS_ACCESS_KEY_ID=variable", "", "set both"},
		{"unknown profile", "AWS_PROFILE=other", "", "credentials"},
		{"misspelled setting", home("credentials", "[default]\naws_access_key_id=a\naws_secret_key=s\n"), "", "aws_secret_access_key"},
		{"no section", home("credentials", "access_key=a\r\nsecret_key=s\r\n"), "", "section [default]"},
		{"invalid file", home("credentials", "[default\n"), "", "section [default]"},
		{"half of a key in config", home("config", "[default]\naws_access_key_id=a\n"), "", "aws_secret_access_key"},
		{"only another profile", home("credentials", "[work]\naws_access_key_id=a\n"), "instance", ""},
		{"only a region", home("config", "[default]\nregion=test\ns3 =\n  max_queue_size = 5\n"), "instance", ""},
		{"disabled", "AWS_EC2_METADATA_DISABLED=true", "", "no credentials for S3"},
		{"no role", "AWS_CONTAINER_CREDENTIALS_FULL_URI=" + roles + "/nothing", "", "no credentials for S3"},
	} {
		t.Run(c.name, func(t *testing.T) {
			for variable := range strings.FieldsSeq(c.variables) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv(name, value)
			}
			s, err := Open("s3://"+fakes3.Bucket, Options{})
			must(t, err)
			if c.failure != "" {
				wantError(t, put(t, s, "a", []byte("x")), c.failure)
				return
			}
			must(t, put(t, s, "a", []byte("x")))
			must(t, put(t, s, "b", []byte("x")))
			if got := authorization.Load().(string); !strings.Contains(got, "Credential="+c.key+"/") || !strings.Contains(got, "/test/s3/") {
				t.Errorf("authorization: got %q, want the key %s and the region test", got, c.key)
			}
		})
	}
}
