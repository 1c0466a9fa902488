package pod

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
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

// direct uses no proxy, and keeps no connection to a pod that may be replaced.
var direct = &http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// ask sends a request to all pods, and returns the successful responses.
func (p pod) ask(ctx context.Context, port, path string) (bodies []string, _ error) {
	ips, err := net.DefaultResolver.LookupHost(ctx, p.domain)
	bodies = make([]string, len(ips))
	var requests sync.WaitGroup
	for i, ip := range ips {
		requests.Go(func() {
			resp, err := direct.Get("http://" + net.JoinHostPort(ip, port) + path)
			if err != nil {
				return
			}
			defer resp.Body.Close()
			if body, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)); resp.StatusCode == http.StatusOK {
				bodies[i] = string(body)
			}
		})
	}
	requests.Wait()
	return slices.DeleteFunc(bodies, func(body string) bool { return body == "" }), err
}

// announce returns a generation with a signature for one request. The domain excludes a copy with the same secret.
func (p pod) announce(generation int64, nonce string) (string, error) {
	data, err := os.ReadFile(keysDir + "/secret")
	mac := hmac.New(sha256.New, []byte(cmp.Or(textfile.Lines(data)...)))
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

// newestGeneration returns the newest generation of the pods that respond, or 0.
func (p pod) newestGeneration(ctx context.Context) (newest int64) {
	nonce := rand.Text()
	bodies, _ := p.ask(ctx, generationPort, "/?"+nonce) // the members cannot find each other either
	for _, body := range bodies {
		number, _, _ := strings.Cut(body, " ")
		generation, _ := strconv.ParseInt(number, 10, 64)
		if want, err := p.announce(generation, nonce); err == nil && hmac.Equal([]byte(body), []byte(want)) {
			newest = max(newest, generation)
		}
	}
	return newest
}

// serve serves a port until the result is called.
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
