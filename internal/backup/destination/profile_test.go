package destination

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/concord-kv/concord/test/harness/fakes3"
)

func useConfig(t *testing.T, text string) {
	dir := t.TempDir()
	t.Setenv("HOME", dir)
	t.Setenv("AWS_PROFILE", "p")
	t.Setenv("AWS_CONFIG_FILE", filepath.Join(dir, "config"))
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", filepath.Join(dir, "credentials"))
	must(t, os.WriteFile(configFile(), []byte("[profile p]\n"+text+"\n"), 0o600))
}

func TestErrorOfProfileNamesItsCause(t *testing.T) {
	for text, want := range map[string]string{
		"role_arn = arn\nsource_profile = base":    "role_arn is not supported",
		"sso_role_name = admin":                    "the SSO login failed",
		"credential_process = helper":              "without arguments",
		"credential_process = /missing/helper get": "credential_process failed",
		"hidden-secret":                            "config must be a UTF-8 file",
	} {
		useConfig(t, text)
		_, err := fromFile("", nil)
		wantError(t, err, want)
		if strings.Contains(err.Error(), "hidden-secret") {
			t.Errorf("the error quotes the file: %v", err)
		}
	}
}

func TestProfileSelectsAddressForm(t *testing.T) {
	for style, want := range map[string]minio.BucketLookupType{
		"virtual": minio.BucketLookupDNS, "path": minio.BucketLookupPath, "auto": minio.BucketLookupAuto,
	} {
		useConfig(t, "s3 =\n  addressing_style = "+style)
		if got := addressForm(""); got != want {
			t.Errorf("%s: got %v, want %v", style, got, want)
		}
	}
}

func TestServerRefusesStartAfterWithToken(t *testing.T) {
	server := fakes3.Start(t, false)
	s := open(t, server, "p", Options{})
	var names []string
	for i := range 7 {
		names = append(names, fmt.Sprint("log/", i))
		must(t, put(t, s, names[i], []byte("x")))
	}
	server.Inject(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if query := r.URL.Query(); query.Has("continuation-token") && query.Has("start-after") {
			fakes3.Refuse(w, http.StatusBadRequest, "InvalidArgument", "They exclude each other.")
			return
		}
		r.URL.RawQuery += "&max-keys=2"
		server.ServeHTTP(w, r)
	})
	checkNames(t, s, "log/", names[0], names[1:]...)
}
