// Package httpproxy describes the refusals of an HTTP proxy.
package httpproxy

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
)

// CheckResponse is a value for [http.Transport.OnProxyConnectResponse]. Without it, a refusal is
// only a word such as "Forbidden", which seems to come from the server.
func CheckResponse(_ context.Context, proxy *url.URL, _ *http.Request, response *http.Response) error {
	if response.StatusCode == http.StatusOK {
		return nil
	}
	return fmt.Errorf("the proxy %s in HTTPS_PROXY refuses the connection with HTTP status %d", proxy.Host, response.StatusCode)
}
