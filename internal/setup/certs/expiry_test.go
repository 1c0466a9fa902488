package certs

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestExpiringChecksChainsAndAuthorities(t *testing.T) {
	dir := t.TempDir()
	write := func(name, content string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	short, _ := authorityInMemory(t, time.Hour)
	long, _ := authorityInMemory(t, 1000*time.Hour)
	cert, key := write("long", long.Authorities), write("key", long.Key)
	both, only := write("both", long.Authorities+short.Authorities), write("only", short.Authorities)
	for name, test := range map[string]struct {
		files Files
		want  string
	}{
		"valid":           {Files{Cert: cert, Key: key, CA: cert}, ""},
		"intermediate":    {Files{Cert: both, Key: key}, "both false"},
		"outbound chain":  {Files{Cert: cert, Key: key, ClientCert: both, ClientKey: key}, "both false"},
		"only authority":  {Files{Cert: cert, Key: key, CA: only}, "only false"},
		"spare authority": {Files{Cert: cert, Key: key, CA: both}, "both true"},
	} {
		served.Clear()
		cfg, got := serverConfig(t, test.files), ""
		for _, e := range Expiring(time.Now().Add(2 * time.Hour)) {
			if filepath.Dir(e.Place) == dir {
				got += fmt.Sprint(filepath.Base(e.Place), " ", e.Spare)
			}
		}
		runtime.KeepAlive(cfg)
		if got != test.want {
			t.Errorf("%s: found %q, want %q", name, got, test.want)
		}
	}
}

func TestEachCertificateHasItsFinding(t *testing.T) {
	a, b := Expiry{Certificate: new(x509.Certificate), Place: "a"}, Expiry{Certificate: new(x509.Certificate), Place: "b"}
	if got := kv.MergeFindings([]kv.Finding{a.Finding("n1", time.Now()), b.Finding("n1", time.Now())}); len(got) != 2 {
		t.Errorf("%+v", got)
	}
}
