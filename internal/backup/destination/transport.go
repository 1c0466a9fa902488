package destination

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/concord-kv/concord/internal/sys/httpproxy"
	"github.com/concord-kv/concord/internal/text/textfile"
)

// stallTimeout is how long a request may transfer no data before it fails. There is no limit on the
// total time, so that a slow connection can transfer large objects. Tests change this variable.
var stallTimeout = 15 * time.Second

func newTransport(caFile string) (*http.Transport, error) {
	stall := stallTimeout
	t := &http.Transport{
		Proxy: http.ProxyFromEnvironment, OnProxyConnectResponse: httpproxy.CheckResponse,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := (&net.Dialer{Timeout: stall}).DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return stallConn{Conn: conn, timeout: stall}, nil
		},
		TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12},
		MaxIdleConnsPerHost: 16, IdleConnTimeout: stall * 9 / 10, DisableCompression: true,
	}
	if caFile == "" {
		return t, nil
	}
	pem, err := os.ReadFile(caFile)
	if err != nil {
		return nil, fmt.Errorf("read the certificate authority for S3: %w", err)
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if !roots.AppendCertsFromPEM([]byte(textfile.Decode(pem))) {
		return nil, fmt.Errorf("%s contains no certificate in PEM format", caFile)
	}
	t.TLSClientConfig.RootCAs = roots
	return t, nil
}

// stallConn is a connection that times out when no data flows in either direction.
//
// A write also extends the read deadline, because the HTTP client already waits for the response
// during a long upload.
type stallConn struct {
	net.Conn
	timeout time.Duration
}

func (c stallConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.timeout)) // Read reports a closed connection
	return c.Conn.Read(p)
}

func (c stallConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(c.timeout)) // Write reports a closed connection
	return c.Conn.Write(p)
}
