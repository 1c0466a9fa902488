package server

import (
	"crypto/tls"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/certstest"
)

// A client without a certificate receives the reason, also if it first sends its request. In TLS
// 1.3, the handshake of the client ends before the server has checked the certificate.
func TestClientReceivesTLSAlert(t *testing.T) {
	t.Parallel()
	cert, pool := certstest.New(t, "test")
	logged := make(signalWriter, 1)
	s := runServer(t, kvtest.NewModel(kv.Limits{}), leaderCluster{}, Config{
		TLS:    &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: pool},
		Logger: slog.New(slog.NewTextHandler(logged, &slog.HandlerOptions{Level: slog.LevelWarn})),
	}, func(*Server) {})
	c, err := tls.Dial("tcp", s.Addrs()[0].String(), &tls.Config{RootCAs: pool})
	must(t, err)
	defer c.Close()
	<-logged
	for i := 0; i < 10 && err == nil; i++ {
		_, err = io.WriteString(c, grpcwire.Preface)
	}
	if err == nil {
		_, err = c.Read(make([]byte, 1))
	}
	if err == nil || !strings.Contains(err.Error(), "certificate required") {
		t.Errorf("the client received %v, want the alert that a certificate is required", err)
	}
}

// signalWriter is a writer that sends a value for each write, unless the channel is full.
type signalWriter chan struct{}

func (w signalWriter) Write(p []byte) (int, error) {
	select {
	case w <- struct{}{}:
	default:
	}
	return len(p), nil
}
