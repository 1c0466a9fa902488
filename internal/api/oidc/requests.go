package oidc

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/sys/httpproxy"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

const (
	// requestTimeout limits a request to an issuer. It is shorter than the default timeout of a
	// command, so that the command reports the cause of a failure instead of its own timeout.
	requestTimeout   = 4 * time.Second
	maxResponseBytes = 256 << 10

	serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount/"
)

// SetIssuer discovers the endpoint URLs of an OpenID Connect issuer, fetches its signing keys, and
// stores the issuer in the cluster. Later requests to the issuer go only to the stored URLs.
func (s *Service) SetIssuer(ctx context.Context, name string, settings trust.IssuerSettings) error {
	return s.store.SetIssuer(ctx, func() (trust.Issuer, error) {
		i := trust.Issuer{Name: name, IssuerSettings: settings}
		switch err := i.Check(); {
		case err != nil:
			return i, err
		case i.Kubernetes == (i.URL != ""), i.Kubernetes && (i.Browser || i.KeysURL+i.CA != ""):
			return i, kv.Errorf(kv.InvalidArgument, "specify either the URL of the issuer, or only Kubernetes and an audience")
		}
		err := s.discover(ctx, &i)
		if err == nil {
			_, err = s.readKeys(ctx, &i)
		}
		if err != nil {
			return i, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the member cannot use the issuer: %v; nothing was changed", err),
				"check the URL, the certificate authority, and that the members can connect to the issuer")
		}
		return i, nil
	})
}

// discover completes the addresses of an issuer.
func (s *Service) discover(ctx context.Context, i *trust.Issuer) error {
	if i.KeysURL != "" && !i.Browser {
		return nil
	}
	base := strings.TrimSuffix(i.URL, "/")
	if i.Kubernetes {
		base = kubernetesAPI()
	}
	data, err := s.get(ctx, i, base+"/.well-known/openid-configuration")
	if err != nil {
		return err
	}
	var found gooidc.ProviderConfig
	switch {
	case json.Unmarshal(data, &found) != nil || found.IssuerURL == "":
		return errors.New("the response is not an OpenID Connect discovery document")
	case i.Kubernetes:
		i.URL = found.IssuerURL
		return nil
	case found.IssuerURL != i.URL:
		return fmt.Errorf("it calls itself %.200q, and the URL must be exactly that", found.IssuerURL)
	}
	// An issuer with an http:// URL runs on this machine. Only such an issuer may name
	// http://localhost endpoints, so that a remote issuer cannot direct our requests to a local
	// service.
	local := strings.HasPrefix(i.URL, "http://")
	if i.KeysURL == "" {
		i.KeysURL, err = found.JWKSURL, checkURL(found.JWKSURL, local)
	}
	if i.Browser {
		i.AuthURL, i.TokenURL = found.AuthURL, found.TokenURL
		err = cmp.Or(err, checkURL(i.AuthURL, local), checkURL(i.TokenURL, local))
	}
	return err
}

func kubernetesAPI() string {
	return "https://" + net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
}

// checkURL accepts https URLs. If local is true, it also accepts http URLs of localhost and of
// loopback addresses.
func checkURL(text string, local bool) error {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.User != nil:
		return errors.New("an address is invalid, or contains a user name")
	case u.Scheme == "https" && u.Hostname() != "":
		return nil
	case u.Scheme == "http" && local && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()):
		return nil
	}
	return fmt.Errorf("the address %.200q must start with https://", text)
}

// readKeys downloads the public signing keys of the OIDC issuer i and returns them. It also stores
// them in i.Keys, as JSON.
func (s *Service) readKeys(ctx context.Context, i *trust.Issuer) (keys []jose.JSONWebKey, err error) {
	data, err := s.get(ctx, i, cmp.Or(i.KeysURL, kubernetesAPI()+"/openid/v1/jwks"))
	if err == nil {
		keys, i.Keys, err = parseKeys(data)
	}
	return keys, err
}

func (s *Service) get(ctx context.Context, i *trust.Issuer, address string) ([]byte, error) {
	client, secret, err := s.clientFor(i)
	if err := cmp.Or(err, checkURL(address, true)); err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	if secret != "" && !i.Browser {
		request.Header.Set("Authorization", "Bearer "+secret)
	}
	request.Header.Set("Cache-Control", "no-cache")
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		err := fmt.Errorf("%s has responded with %d %s", address, response.StatusCode, http.StatusText(response.StatusCode))
		// A body can repeat the secret, and that of the status 101 ignores every timeout.
		if secret != "" || response.StatusCode < http.StatusBadRequest {
			return nil, err
		}
		body, _ := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes)) // a part is enough
		return nil, statusError{error: err, body: fmt.Sprintf("%.300s", strings.Join(strings.Fields(string(body)), " "))}
	}
	data, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes+1))
	if len(data) > maxResponseBytes {
		return nil, fmt.Errorf("the response of %s is larger than %d KiB", address, maxResponseBytes>>10)
	}
	return data, err
}

// statusError is a refusal by an issuer. Only [kv.Finding.Detail] may show its body.
type statusError struct {
	error
	body string
}

// clientFor returns an HTTP client for one request to the JWT issuer i. It also returns this
// member's credential for that issuer, if any: the Kubernetes service account token, or the content
// of the issuer's file in s.secretsDir.
func (s *Service) clientFor(i *trust.Issuer) (_ *http.Client, secret string, err error) {
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, OnProxyConnectResponse: httpproxy.CheckResponse,
		TLSClientConfig: new(tls.Config), TLSHandshakeTimeout: requestTimeout,
		DialContext: (&net.Dialer{Timeout: requestTimeout}).DialContext, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
	}
	authorities := i.CA
	if i.Kubernetes {
		transport.Proxy = nil
		if authorities, err = readText(serviceAccountDir + "ca.crt"); err == nil {
			secret, err = readText(serviceAccountDir + "token")
		}
		if err != nil {
			err = fmt.Errorf("its pod has no service account token, which the Helm value automountServiceAccountToken adds: %w", err)
		}
	} else if s.secretsDir != "" {
		if secret, err = readText(filepath.Join(s.secretsDir, i.Name)); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	if authorities != "" {
		transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		if !transport.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(authorities)) {
			err = errors.New("the certificate authority is not in the PEM format")
		}
	}
	noRedirects := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &http.Client{Transport: transport, Timeout: requestTimeout, CheckRedirect: noRedirects}, secret, err
}

func readText(path string) (string, error) {
	data, err := os.ReadFile(path)
	return strings.TrimSpace(textfile.Decode(data)), err
}
