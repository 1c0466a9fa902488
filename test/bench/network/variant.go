package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
)

// Suffixes of store names. A store name consists of the name of the program and a suffix that
// selects a configuration, for example concord-tls or etcd-auth.
const (
	withTLS        = "tls"
	withUser       = "auth"
	withToken      = "token"
	withTelemetry  = "observed"
	withoutHistory = "nohistory"
	withOwnClient  = "own"
)

// programOf returns the program of a store.
func programOf(store string) string {
	store, _, _ = strings.Cut(store, "+") // removes the suffix that twin adds
	store, _, _ = strings.Cut(store, "-")
	return store
}

// hasSuffix reports whether a store name has a given suffix, such as "tls" in "concord-tls".
func hasSuffix(store, what string) bool {
	store, _, _ = strings.Cut(store, "+")
	return slices.Contains(strings.Split(store, "-")[1:], what)
}

// login contains the credentials of the clients. If it is empty, clients do not authenticate.
type login struct{ user, password, token string }

// protect enables authentication. If the argument token is true, clients then authenticate with an
// access token, otherwise with a password. The clients' user has four roles, and one of these roles
// permits access to all keys.
func (c *servers) protect(ctx context.Context, token bool) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: c.endpoints, TLS: c.tls, DialTimeout: 30 * time.Second})
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := waitForPut(ctx, client); err != nil {
		return err
	}
	const user, password = "bench", "a password of the benchmark"
	steps := []func() error{
		func() error { _, err := client.UserAdd(ctx, "root", password); return err },
		func() error { _, err := client.RoleAdd(ctx, "root"); return err },
		func() error { _, err := client.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := client.UserAdd(ctx, user, password); return err },
	}
	for i, prefix := range []string{"", "a/", "b/", "zz/"} { // only the first role permits all keys
		role := fmt.Sprint("role", i)
		end := clientv3.GetPrefixRangeEnd(prefix)
		if prefix == "" {
			prefix, end = "\x00", "\x00"
		}
		steps = append(steps,
			func() error { _, err := client.RoleAdd(ctx, role); return err },
			func() error {
				_, err := client.RoleGrantPermission(ctx, role, prefix, end, clientv3.PermissionType(clientv3.PermReadWrite))
				return err
			},
			func() error { _, err := client.UserGrantRole(ctx, user, role); return err })
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	c.login = (login{user: user, password: password})
	if token {
		out, err := exec.CommandContext(ctx, c.program, "token", "create", "--name", user, "--role", "role0", "--role", "role1", "--role", "role2", "--role", "role3",
			"--endpoints", strings.Join(c.endpoints, ",")).Output()
		if err != nil {
			return fmt.Errorf("cannot create an access token: %w", err)
		}
		c.login = login{token: strings.TrimSpace(string(out))}
	}
	_, err = client.AuthEnable(ctx)
	return err
}

// readEvery is the interval at which the metrics of each member are read. Most Prometheus servers
// read metrics only every 15 s.
const readEvery = 5 * time.Second

// observe enables tracing of 1 % of the calls, with a trace receiver in this process.
// It also reads all metrics of each member until the cluster stops.
func (c *servers) observe() error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	// The receiver accepts every message. Its empty response means that all data was accepted.
	receiver := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if err := stream.RecvMsg(new(emptypb.Empty)); err != nil {
			return err
		}
		return stream.SendMsg(new(emptypb.Empty))
	}))
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	group.Go(func() { _ = receiver.Serve(l) })
	for i := range c.args {
		c.args[i] = append(c.args[i], "--trace-endpoint", "http://"+l.Addr().String(), "--trace-sample", "0.01")
		group.Go(func() { readMetrics(ctx, c.endpoints[i]) })
	}
	c.telemetry = func() {
		cancel()
		receiver.Stop()
		group.Wait()
	}
	return nil
}

func readMetrics(ctx context.Context, endpoint string) {
	tick := time.NewTicker(readEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint+"/metrics", nil)
		if err != nil {
			return
		}
		if resp, err := http.DefaultClient.Do(req); err == nil { // the member may not have started yet
			_, _ = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
		}
	}
}
