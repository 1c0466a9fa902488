package destination

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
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

var errNoListing = errors.New("the response is a web page or other text, not an S3 listing")

// listingElement is lenient, because S3 servers differ in the root element and in the content type.
var listingElement = regexp.MustCompile(`<([\w-]+:)?(List|Contents|IsTruncated|KeyCount)`)

// listingGuard rejects other documents, which the S3 client would take as an empty listing.
type listingGuard struct{ http.RoundTripper }

func (g listingGuard) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := g.RoundTripper.RoundTrip(r)
	if err != nil || response.StatusCode != http.StatusOK || !r.URL.Query().Has("list-type") {
		return response, err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(io.LimitReader(response.Body, 64<<20)) // a page has 1,000 names
	if err != nil {
		return nil, err
	}
	if !listingElement.Match(page) {
		return nil, errNoListing
	}
	response.Body = io.NopCloser(bytes.NewReader(page))
	return response, nil
}
