package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/concord-kv/concord/kv"
)

// ConsulRequest selects keys of a running Consul. Source:
// developer.hashicorp.com/consul/api-docs/kv.
type ConsulRequest struct {
	// Address is the URL of an agent.
	Address       *url.URL
	Token, Prefix string
	Transport     http.RoundTripper
}

// ConsulURL parses the address of a Consul agent. With secure=true, an address without a scheme
// uses HTTPS.
func ConsulURL(address string, secure bool) (_ *url.URL, ok bool) {
	if ip, err := netip.ParseAddr(address); err == nil && ip.Is6() {
		address = "[" + address + "]"
	}
	hasScheme := strings.Contains(address, "://")
	if !hasScheme {
		address = "http://" + address
	}
	u, err := url.Parse(address)
	if err != nil {
		return nil, false
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	hasParameters := u.RawQuery != "" || u.Fragment != ""
	if !isHTTP || u.Hostname() == "" || hasParameters {
		return nil, false
	}
	// Default to the agent's port. An address with https:// usually leads to a proxy, so it keeps
	// port 443.
	if u.Port() == "" && u.Scheme == "http" {
		u.Host = net.JoinHostPort(u.Hostname(), "8500")
	}
	if secure && !hasScheme {
		u.Scheme = "https"
	}
	return u, true
}

// Consul is a [Source] that holds in memory a copy of Consul's keys, as they were at one Consul
// index (Consul's equivalent of a revision).
type Consul struct {
	// Flagged lists the keys that have Consul flags, and Locked lists the keys that a Consul
	// session has locked. The values of these keys are copied, but the flags and the locks are not.
	Flagged, Locked []string
	// Reserved lists the Consul keys that are not copied, because they start with
	// [kv.ReservedPrefix].
	Reserved []string
	// Filtered is true if Consul has omitted keys that the token cannot read. Before version 1.11,
	// it does not report this.
	Filtered bool

	index kv.Revision
	keys  []kv.KeyValue // sorted
}

var errNotConsul = errors.New("the response is not from Consul; specify the address of its HTTP API, which usually has the port 8500")

// ReadConsul reads the keys with one linearizable request.
func ReadConsul(ctx context.Context, r ConsulRequest) (*Consul, error) {
	address := *r.Address
	address.Path = strings.TrimSuffix(address.Path, "/") + "/v1/kv/" + r.Prefix
	address.RawQuery = "recurse&consistent"
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return nil, err
	}
	if r.Token != "" {
		request.Header.Set("X-Consul-Token", r.Token)
	}
	// Do not follow redirects, because they could send the Consul token to another server.
	client := http.Client{Transport: r.Transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	response, err := client.Do(request)
	if err != nil {
		return nil, kv.Errorf(kv.Unavailable, "%w", errors.Unwrap(err))
	}
	defer response.Body.Close()
	index, err := strconv.ParseInt(response.Header.Get("X-Consul-Index"), 10, 64)
	c := &Consul{index: kv.Revision(index), Filtered: response.Header.Get("X-Consul-Results-Filtered-By-ACLs") == "true"}
	switch status := response.StatusCode; {
	case status != http.StatusOK && status != http.StatusNotFound:
		return nil, consulError(response)
	case err != nil:
		return nil, errNotConsul
	case status == http.StatusNotFound:
		return c, nil
	}
	if err := c.decode(response.Body); err != nil {
		return nil, fmt.Errorf("read the response: %w", err)
	}
	return c, nil
}

func consulError(response *http.Response) error {
	text, _ := io.ReadAll(io.LimitReader(response.Body, 200)) // the status is sufficient
	code := kv.InvalidArgument
	switch status := response.StatusCode; {
	case status >= http.StatusMultipleChoices && status < http.StatusBadRequest:
		return kv.Errorf(code, "status %d: it redirects to %q; specify the address of the HTTP API, without the path of the web interface",
			status, response.Header.Get("Location"))
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		code = kv.PermissionDenied
	case status == http.StatusTooManyRequests || status >= http.StatusInternalServerError:
		code = kv.Unavailable
	}
	return kv.Errorf(code, "status %d: %q", response.StatusCode, bytes.TrimSpace(text))
}

func (c *Consul) decode(body io.Reader) error {
	dec := json.NewDecoder(body)
	if start, err := dec.Token(); err != nil || start != json.Delim('[') {
		return errors.Join(errNotConsul, err)
	}
	for dec.More() {
		var e struct {
			Key, Session string
			Flags        uint64
			Value        []byte
		}
		if err := dec.Decode(&e); err != nil {
			return err
		}
		switch {
		case e.Key == "":
			return errNotConsul
		case strings.HasPrefix(e.Key, kv.ReservedPrefix):
			c.Reserved = append(c.Reserved, e.Key)
			continue
		case strings.ContainsRune(e.Key, utf8.RuneError):
			return fmt.Errorf("the key %+q contains U+FFFD, which Consul sends for bytes that are not UTF-8; rename it", e.Key)
		case e.Session != "":
			c.Locked = append(c.Locked, e.Key)
		}
		if e.Flags != 0 {
			c.Flagged = append(c.Flagged, e.Key)
		}
		c.keys = append(c.keys, kv.KeyValue{Key: []byte(e.Key), Value: e.Value})
	}
	slices.SortFunc(c.keys, func(a, b kv.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
	for i := 1; i < len(c.keys); i++ {
		if bytes.Equal(c.keys[i-1].Key, c.keys[i].Key) {
			return fmt.Errorf("it contains the key %q twice", c.keys[i].Key)
		}
	}
	_, err := dec.Token() // a response without the closing bracket is incomplete
	return err
}

// Revision returns the index of Consul.
func (c *Consul) Revision() kv.Revision { return c.index }

func (c *Consul) within(key, end []byte) []kv.KeyValue {
	search := func(key []byte) int {
		return sort.Search(len(c.keys), func(i int) bool { return bytes.Compare(c.keys[i].Key, key) >= 0 })
	}
	from, to := bounds(search, len(c.keys), key, end)
	return c.keys[from:to]
}

func (c *Consul) Count(_ context.Context, key, end []byte) (int64, error) {
	return int64(len(c.within(key, end))), nil
}

func (c *Consul) Page(_ context.Context, r kv.Range) (kv.RangeResult, error) {
	keys := c.within(r.Key, r.End)
	n := min(len(keys), int(r.Limit))
	return kv.RangeResult{Header: kv.Header{Revision: c.index}, KVs: keys[:n:n], More: n < len(keys)}, nil
}

// Leases returns nothing, because a session of Consul is not a lease: its client cannot renew it in
// Concord.
func (c *Consul) Leases(context.Context) ([]kv.LeaseResult, error) { return nil, nil }
