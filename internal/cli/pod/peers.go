package pod

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/concord-kv/concord/internal/text/textfile"
)

// direct is the HTTP client for requests to other pods. It uses no proxy, and does not reuse
// connections, because a pod can be replaced at any time.
var direct = &http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// get returns the body of a successful response, or "".
func get(url string) string {
	resp, err := direct.Get(url)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // a part of the body is a response too
	if resp.StatusCode != http.StatusOK {
		return ""
	}
	return string(body)
}

// memberResponds reports whether a member is running at addr, which may be a client, probe or peer
// address.
func memberResponds(addr string) bool {
	// Send a real request. Just connecting would prove nothing, because a sidecar proxy accepts
	// every connection.
	resp, err := direct.Get("https://" + addr + "/livez")
	if err == nil {
		_ = resp.Body.Close() // not needed
	}
	_, hasCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	failure, isNetwork := errors.AsType[*net.OpError](err)
	sendsAlert := isNetwork && failure.Op == "remote error" // of TLS: the peer port refuses the protocol HTTP
	// Ignore an empty response to /livez. It comes from the pod's supervisor process, which answers
	// while the member is stopped.
	return err == nil || hasCertificate || sendsAlert || get("http://"+addr+"/livez") != ""
}

// eachPod calls f for all IP addresses of the headless service at the same time, and returns the
// results by address.
func eachPod[T any](ctx context.Context, p pod, f func(ip string) T) (map[string]T, error) {
	ips, err := net.DefaultResolver.LookupHost(ctx, p.domain)
	results := map[string]T{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, ip := range ips {
		calls.Go(func() {
			result := f(ip)
			mu.Lock()
			defer mu.Unlock()
			results[ip] = result
		})
	}
	calls.Wait()
	return results, err
}

// ask sends a request to all pods, and returns the successful responses.
func (p pod) ask(ctx context.Context, port, path string) ([]string, error) {
	bodies, err := eachPod(ctx, p, func(ip string) string { return get("http://" + net.JoinHostPort(ip, port) + path) })
	return slices.DeleteFunc(slices.Collect(maps.Values(bodies)), func(body string) bool { return body == "" }), err
}

// podsWhere returns the sorted IP addresses of the pods for which f is true, and the number of all
// pods.
func (p pod) podsWhere(ctx context.Context, f func(ip string) bool) (ips []string, all int, _ error) {
	results, err := eachPod(ctx, p, f)
	for _, ip := range slices.Sorted(maps.Keys(results)) {
		if results[ip] {
			ips = append(ips, ip)
		}
	}
	return ips, len(results), err
}

// announce returns a signed message that tells another pod our generation. The generation is a
// number that grows with each restore or recovery.
func (p pod) announce(generation int64, nonce string) (string, error) {
	data, err := os.ReadFile(keysDir + "/secret")
	mac := hmac.New(sha256.New, []byte(cmp.Or(textfile.Lines(data)...)))
	// Signing the nonce prevents replays. Signing the domain prevents reuse in another installation
	// with the same secret.
	fmt.Fprintln(mac, "concord pod generation", p.domain, generation, nonce)
	return fmt.Sprintf("%d %x", generation, mac.Sum(nil)), err
}

func (p pod) serveGeneration(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == emptyPath && isModeEtcd() && !hasData(dataDir(0)) {
		fmt.Fprint(w, p.name)
		return
	}
	generation, err := readNumber(generationFile)
	text, unsigned := p.announce(generation, r.URL.RawQuery)
	if err != nil || unsigned != nil {
		http.Error(w, "cannot read the generation or the secret", http.StatusInternalServerError)
		return
	}
	fmt.Fprint(w, text)
}

// generationOf asks the pod at ip for its generation, the number that identifies the latest restore
// or recovery of its cluster. It returns -1 if there is no valid response.
func (p pod) generationOf(ip string) int64 {
	nonce := rand.Text()
	body := get("http://" + net.JoinHostPort(ip, generationPort) + "/?" + nonce)
	number, _, _ := strings.Cut(body, " ")
	generation, _ := strconv.ParseInt(number, 10, 64) // an invalid number fails the check of the signature below
	if want, err := p.announce(generation, nonce); err != nil || !hmac.Equal([]byte(body), []byte(want)) {
		return -1
	}
	return generation
}

// newestGeneration asks all pods for their generation, and returns the highest one, or 0. A
// generation is a number that identifies the cluster's latest restore or recovery.
func (p pod) newestGeneration(ctx context.Context) (newest int64) {
	generations, _ := eachPod(ctx, p, p.generationOf) // without DNS, the members cannot find each other either
	for _, generation := range generations {
		newest = max(newest, generation)
	}
	return newest
}

// serve runs an HTTP server on port until stop is called.
func serve(port string, handler http.HandlerFunc) (stop func(), _ error) {
	l, err := net.Listen("tcp", ":"+port)
	if err != nil {
		return func() {}, err
	}
	server := &http.Server{Handler: handler, ReadTimeout: 5 * time.Second, WriteTimeout: 5 * time.Second, MaxHeaderBytes: 4 << 10}
	var running sync.WaitGroup
	running.Go(func() { _ = server.Serve(netutil.LimitListener(l, 64)) }) // ends with Close
	return func() {
		_ = server.Close()
		running.Wait()
	}, nil
}
