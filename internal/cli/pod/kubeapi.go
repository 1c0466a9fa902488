package pod

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/concord-kv/concord/internal/setup/certs"
)

// kubeAPI calls the API server with the service account of the pod. It does not use client-go,
// because that library would double the size of the program.
type kubeAPI struct {
	base, token string
	client      *http.Client
	log         io.Writer
}

// object is a secret or a config map.
type object[T any] struct {
	Metadata map[string]any `json:"metadata"`
	Data     map[string]T   `json:"data"`
}

func named[T any](name string, data map[string]T) object[T] {
	return object[T]{map[string]any{"name": name}, data}
}

var errExists, errNotFound = errors.New("it exists"), errors.New("not found")

func newAPI(log io.Writer) (*kubeAPI, error) {
	const account = "/var/run/secrets/kubernetes.io/serviceaccount/"
	token, tokenErr := os.ReadFile(account + "token")
	namespace, namespaceErr := os.ReadFile(account + "namespace")
	roots, err := certs.Authorities(account + "ca.crt")
	host := net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
	return &kubeAPI{
		base: fmt.Sprintf("https://%s/api/v1/namespaces/%s/", host, namespace), token: string(token), log: log,
		client: &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
	}, cmp.Or(tokenErr, namespaceErr, err)
}

// call sends an HTTP request to the API server. Its JSON body is request, and the result is decoded
// into response. Both can be nil.
func (a *kubeAPI) call(ctx context.Context, method, path string, request, response any) error {
	var body []byte
	if request != nil {
		body, _ = json.Marshal(request) // cannot fail for an object
	}
	req, err := http.NewRequestWithContext(ctx, method, a.base+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + a.token}, "Content-Type": {"application/json"}}
	resp, err := a.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusConflict && method == http.MethodPost:
		return errExists
	case resp.StatusCode == http.StatusNotFound && method == http.MethodGet:
		return fmt.Errorf("%s: %w", path, errNotFound)
	case resp.StatusCode >= http.StatusMultipleChoices:
		var status struct{ Message string }
		_ = json.NewDecoder(resp.Body).Decode(&status) // without a message, the error still contains the status code
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, status.Message)
	case response == nil:
		return nil
	}
	return json.NewDecoder(resp.Body).Decode(response)
}

// create creates a Kubernetes object. If the object already exists, it remains unchanged.
func (a *kubeAPI) create(ctx context.Context, kind, name string, content any) error {
	switch err := a.call(ctx, http.MethodPost, kind, content, nil); {
	case errors.Is(err, errExists):
		fmt.Fprintf(a.log, "%s/%s exists\n", kind, name)
	case err != nil:
		return err
	default:
		fmt.Fprintf(a.log, "%s/%s created\n", kind, name)
	}
	return nil
}
