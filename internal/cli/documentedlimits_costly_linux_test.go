//go:build netns

package cli_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

func TestCostlyNumberOfCertificateAddresses(t *testing.T) {
	need.Root(t)
	if !cluster.Isolated() {
		noError(t, cluster.RunIsolated("-test.run=^"+t.Name()+"$", "-test.v"))
		return
	}
	t.Setenv("CONCORD_PROFILE_DIR", t.TempDir())
	for n := 1; n <= 65; n++ {
		_, err := cluster.Run("ip", "address", "add", fmt.Sprintf("192.0.2.%d/32", n), "dev", "lo")
		noError(t, err)
		if n < 63 {
			continue
		}
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			if got, want := certifiedAddresses(t), min(n, 64); got != want {
				t.Errorf("the certificate has %d of %d addresses, want %d", got, n, want)
			}
		})
	}
}

// certifiedAddresses starts a member, and counts the addresses in its certificate, except those
// of loopback.
func certifiedAddresses(t *testing.T) (count int) {
	keys, addr := t.TempDir(), loopback.For(t)
	_, err := certs.NewAuthority(keys, "test", 365*24*time.Hour)
	noError(t, err)
	roots, err := certs.Authorities(filepath.Join(keys, "ca.pem"))
	noError(t, err)
	args := []string{"serve", "--data-dir", t.TempDir(), "--client-addr", addr, "--dns-addr", "off", "--tls-authority", keys}
	std := cmdutil.Streams{In: strings.NewReader(""), Out: io.Discard, Err: t.Output()}
	done := make(chan struct{})
	go func() {
		defer close(done)
		cli.Run(t.Context(), args, std)
	}()
	t.Cleanup(func() { <-done })

	var conn *tls.Conn
	cluster.Until(t, "connect to the member", func(context.Context) (err error) {
		conn, err = tls.Dial("tcp", addr, &tls.Config{RootCAs: roots, ServerName: "localhost"})
		return err
	})
	defer conn.Close()
	for _, ip := range conn.ConnectionState().PeerCertificates[0].IPAddresses {
		if !ip.IsLoopback() {
			count++
		}
	}
	return count
}
