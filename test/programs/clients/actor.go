//go:build unix

package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// actor is the Go client of the table of failures. All actors have the arguments ACTION, NAME and
// SECONDS, which is both the TTL and the timeout. The actions are:
//
//   - put and add write the file "data" as a key or as a job.
//   - count increments a key.
//   - grant gives the role NAME to the user NAME.
//   - lock acquires a lock, and holds it; see [hold].
//   - work prints "job-BYTES" for each job, and holds it. This action never ends.
//   - register keeps the instance "a" registered while it calls hold. register-checked adds a
//     health check that can remove the instance. Its address is the first of CONCORD_ENDPOINTS.
//   - config, cached, instances and leader follow a number: the key NAME/value, the same key with
//     the file "state/cache", the port of an instance, and the value of a leader. They print
//     "value-NUMBER" after each change, with 0 for no value, "cached-NUMBER" when the value is from
//     the cache, and "outdated" when it has another error. config and cached also report their
//     revision under the name NAME. They never end.
//
// An actor then prints the outcome: "ok", "unknown" or "failed". A library keeps its client open,
// so that the end of the process does not hide a key that was left behind.
type actor struct {
	client   *client.Client
	endpoint netip.AddrPort
	name     string
	ttl      time.Duration
	data     []byte
}

func runActor(ctx context.Context, action, name, seconds string) error {
	ttl, ttlErr := time.ParseDuration(seconds + "s")
	endpoints := strings.Split(os.Getenv("CONCORD_ENDPOINTS"), ",")
	endpoint, endpointErr := netip.ParseAddrPort(endpoints[0])
	data, dataErr := os.ReadFile("data")
	secure, tlsErr := loadTLS()
	if err := errors.Join(ttlErr, endpointErr, dataErr, tlsErr); err != nil {
		return err
	}
	c, err := client.New(client.Config{Endpoints: endpoints, TLS: secure, Timeout: ttl, Token: loadToken(), LoadToken: loadToken})
	if err != nil {
		return err
	}
	defer c.Close()
	a := actor{client: c, endpoint: endpoint, name: name, ttl: ttl, data: data}
	err = a.act(ctx, action)
	switch {
	case err == nil:
		fmt.Println("ok")
	case errors.Is(err, kv.ErrUnavailable):
		fmt.Printf("%v\nunknown\n", err)
	default:
		fmt.Printf("%v\nfailed\n", err)
	}
	<-ctx.Done()
	return nil
}

// loadTLS returns nil if the row uses no TLS.
func loadTLS() (*tls.Config, error) {
	file := os.Getenv("CONCORD_CLIENT_TLS_CA")
	if file == "" {
		return nil, nil
	}
	authority, err := os.ReadFile(file)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	return &tls.Config{RootCAs: roots}, err
}

func loadToken() string {
	token, _ := os.ReadFile(os.Getenv("CONCORD_TOKEN_FILE")) // most rows need no token
	return string(token)
}

func (a *actor) act(ctx context.Context, action string) (err error) {
	queue := coord.NewQueue(a.client, a.name, coord.TTL(a.ttl))
	switch action {
	case "put":
		_, err = kv.Put(ctx, a.client, a.name, a.data)
	case "add":
		_, err = queue.Add(ctx, a.data)
	case "count":
		_, err = coord.NewCounter(a.client, a.name).Add(ctx, 1)
	case "grant":
		_, err = a.client.GrantRole(ctx, a.name, a.name)
	case "lock":
		err = coord.Do(ctx, a.client, a.name, hold, coord.TTL(a.ttl), coord.KeepWaiting())
	case "work":
		err = queue.Work(ctx, func(ctx context.Context, j *coord.Job) error {
			fmt.Printf("job-%d\n", len(j.Data))
			return hold(ctx)
		})
	case "register":
		err = a.register(ctx, nil)
	case "register-checked":
		err = a.register(ctx, &service.Check{URL: "tcp", RemoveAfter: time.Hour})
	case "config":
		err = a.bind(ctx)
	case "cached":
		err = a.bindCached(ctx)
	case "instances":
		err = a.resolve(ctx)
	default:
		err = fmt.Errorf("unknown action %q", action)
	}
	return err
}

func (a *actor) register(ctx context.Context, check *service.Check) error {
	in := service.Instance{Service: a.name, ID: "a", Address: a.endpoint.Addr().String(), Port: int(a.endpoint.Port()), Check: check}
	r, err := service.Register(ctx, a.client, in, service.TTL(a.ttl))
	if err != nil {
		return err
	}
	return cmp.Or(hold(ctx), r.Close(ctx))
}

// hold prints "held", and waits for the file "stop". It prints "lost" at the end of the ownership,
// and "overlap" if the file "taken" exists before that. It succeeds even after a loss, because the
// library must notice the loss by itself.
func hold(ctx context.Context) error {
	fmt.Println("held")
	for !exists("stop") {
		taken := exists("taken")
		if ctx.Err() != nil {
			fmt.Println("lost")
			break
		}
		if taken {
			fmt.Println("overlap")
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}
