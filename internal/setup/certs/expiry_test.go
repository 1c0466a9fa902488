package certs

import (
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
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

func TestExpiryOfOwnAuthority(t *testing.T) {
	const day = 24 * time.Hour
	dir := t.TempDir()
	keys, authority := authorityInMemory(t, 3650*day)
	for name, content := range map[string]string{authorityCert: keys.Authorities, authorityKey: keys.Key} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var log strings.Builder
	source, err := Open(Files{Authority: dir, Hosts: func() []string { return nil }}, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	served.Clear()
	cfg, err := source.Server()
	if err != nil {
		t.Fatal(err)
	}
	defer runtime.KeepAlive(cfg)
	for _, step := range []struct {
		left   time.Duration
		logged string
	}{
		{364 * day, "expires within a year"}, {364*day - time.Hour, ""}, {time.Second, "expires within a year"},
		{-time.Second, "has expired"}, {-time.Hour, ""}, {-2 * day, "has expired"},
	} {
		now := authority.Expires().Add(-step.left)
		advice := Expiring(now)[0].Finding("n1", now).String()
		coversAllSetups := strings.Contains(advice, "keys.version") && strings.Contains(advice, "reference/credentials")
		if !coversAllSetups || strings.Contains(advice, "rotate-keys") != (step.left > 0) {
			t.Errorf("%v before the expiry: got the advice %q, want all setups, and rotate-keys only before the expiry", step.left, advice)
		}
		if got := log.String(); !strings.Contains(got, step.logged) || (got == "") != (step.logged == "") {
			t.Errorf("%v before the expiry: got the log %q, want %q", step.left, got, step.logged)
		}
		log.Reset()
	}
}
