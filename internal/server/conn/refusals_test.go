package conn

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestConnectionsWithoutARequestAreFindings(t *testing.T) {
	for first, want := range map[string]string{
		"GET ": "[]", "PROX": "PROXY protocol", "\r\n\r\n": "PROXY protocol", "ruok": "neither HTTP", "\x16abc": "uses TLS", "": "in time",
	} {
		synctest.Test(t, func(t *testing.T) {
			cfg := testConfig(nil)
			for range 5 {
				client, raw := net.Pipe()
				s := NewSplitter(cfg, raw.LocalAddr())
				ctx, cancel := context.WithCancel(t.Context())
				s.admit(ctx, raw, &listener{serving: Everything})
				_, _ = client.Write([]byte(first))
				if first != "" {
					_, _ = s.http.Accept()
				}
				time.Sleep(2 * cfg.Handshake)
				cancel()
				s.Wait()
			}
			if got := fmt.Sprint(cfg.Limits.Findings()); !strings.Contains(got, want) {
				t.Errorf("%q: got %s, want %s", first, got, want)
			}
		})
	}
	if cause, _ := explainHandshake(tls.RecordHeaderError{RecordHeader: [5]byte([]byte("PROXY"))}); !strings.Contains(cause, "PROXY") {
		t.Errorf("at a TLS port: got %q", cause)
	}
}
