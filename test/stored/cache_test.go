package stored

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// The addresses and the directory with which write-samples.sh runs a release.
const (
	sampleClientAddr = "127.0.0.1:2379"
	samplePeerAddr   = "127.0.0.1:2380"
	sampleDir        = "/mnt"
)

func TestCacheOfRun(t *testing.T) {
	forReleases(t, firstCaches, func(t *testing.T, _ release, dir string) {
		cache, endpoint := moveCache(t, dir, "run")
		out := run(t, dir, "run", "--endpoints", endpoint, "--timeout", "100ms", "--cache", cache,
			"--prefix", "app/", "--", "sh", "-c", `echo "$PORT $GREETING"`)
		equal(t, "variables", out, "8080 Grüße ☃\n")
	})
}

func TestCacheOfTemplate(t *testing.T) {
	forReleases(t, firstCaches, func(t *testing.T, _ release, dir string) {
		cache, endpoint := moveCache(t, dir, "template")
		page := filepath.Join(dir, "page.txt")
		run(t, dir, "template", "--endpoints", endpoint, "--timeout", "100ms", "--cache", cache,
			"--once", filepath.Join("caches", "page.tmpl"), page)
		equal(t, "page", readFile(t, page), "port 8080\n")
	})
}

func TestCacheOfPackageConfig(t *testing.T) {
	type settings struct {
		Port     int
		Greeting string
	}
	forReleases(t, firstGoCache, func(t *testing.T, _ release, dir string) {
		file, endpoint := moveCache(t, dir, "go")
		c, err := client.New(client.Config{Endpoints: []string{endpoint}})
		must(t, err)
		defer c.Close()
		logger := slog.New(slog.NewTextHandler(t.Output(), nil))
		cache := config.Cache{File: file, Wait: 100 * time.Millisecond, Logger: logger}
		// Without a usable cache, the call waits for the cluster.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		b, err := config.BindCached(ctx, c, "app/", settings{}, cache)
		must(t, err)
		defer b.Close()
		equal(t, "settings", b.Get(), settings{Port: 8080, Greeting: "Grüße ☃"})
		if _, ok := errors.AsType[*config.CachedError](b.Err()); !ok {
			t.Errorf("the binding has the error %v, want a CachedError", b.Err())
		}
	})
}

// moveCache prepares a cache for an outage, and returns its path and an endpoint without a member.
// A cache is valid only for its endpoints and its output file, so moveCache replaces these two.
func moveCache(t *testing.T, dir, name string) (path, endpoint string) {
	t.Helper()
	path = filepath.Join(dir, "caches", name)
	endpoint = loopback.For(t)
	header, rest, _ := strings.Cut(readFile(t, path), "\n")
	checksum, body, _ := strings.Cut(rest, "\n")
	equal(t, "checksum of the sample", checksum, checksumOf(body))

	body = strings.ReplaceAll(body, sampleClientAddr, endpoint)
	body = strings.ReplaceAll(body, sampleDir+"/", dir+"/")
	must(t, os.WriteFile(path, []byte(header+"\n"+checksumOf(body)+"\n"+body), 0o600))
	return path, endpoint
}

func checksumOf(body string) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(body)))
}
