//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	// instanceArgument is the command-line argument that runs this program as a service instance.
	instanceArgument = "instance"
	instancePort     = 8080
)

// registrar specifies how a service instance is registered.
type registrar int

const (
	byCommand         registrar = iota // 'concord service run'
	byPackage                          // service.Register in the process of the instance
	byTest                             // the process does not register itself
	byDrainingCommand                  // 'concord service run --drain 3s', as in the examples for proxies
)

// instance is a process that acts as a service instance, with its own IP address.
type instance struct {
	*cluster.Process
	addr      string
	registrar registrar

	// The field stopped is the time just before the signal was sent. The field exited is the time
	// just after the process ended. Both are zero while the instance runs.
	stopped, exited time.Time
	crashed         bool // the signal was SIGKILL
}

// startInstance starts a service instance with a new IP address. It does not wait until the
// instance is registered.
func (t *test) startInstance(name string, by registrar) (*instance, error) {
	t.mu.Lock()
	n := len(t.instances)
	in := &instance{addr: fmt.Sprintf("10.1.%d.%d", n/250, n%250+1), registrar: by}
	t.instances = append(t.instances, in)
	t.mu.Unlock()
	return in, t.startProcess(in, name, strings.Join(endpointsFrom(n), ","))
}

func (t *test) startProcess(in *instance, name, endpoints string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	args := []string{self, instanceArgument, "-address", in.addr}
	switch in.registrar {
	case byCommand, byDrainingCommand:
		command := []string{
			"concord", "service", "run", name, "--address", in.addr, "--port", strconv.Itoa(instancePort), "--tag", "v2",
			"--ttl", t.ttl.String(), "--endpoints", endpoints,
		}
		if in.registrar == byDrainingCommand {
			command = append(command, "--drain", "3s")
		}
		args = slices.Concat(command, []string{"--"}, args)
	case byPackage:
		args = append(args, "-register", name, "-ttl", t.ttl.String(), "-endpoints", endpoints)
	}
	in.Process, err = t.start(in.addr, args[0], args[1:]...)
	return err
}

// startService starts n instances of a service. They register alternately through 'concord service
// run' and through service.Register. startService waits until all running members return them in
// DNS responses.
func (t *test) startService(ctx context.Context, name string, n int) (instances []*instance, _ error) {
	for i := range n {
		in, err := t.startInstance(name, registrar(i%2))
		if err != nil {
			return nil, err
		}
		instances = append(instances, in)
	}
	return instances, t.awaitAnswer(ctx, name, answer{addrs: addrsOf(instances)})
}

// addrsOf returns the sorted addresses of instances.
func addrsOf(instances []*instance) (addrs []string) {
	for _, in := range instances {
		addrs = append(addrs, in.addr)
	}
	slices.Sort(addrs)
	return addrs
}

// end sends SIGKILL or SIGTERM, and waits until the process has ended.
func (in *instance) end(signal syscall.Signal) (err error) {
	in.stopped, in.crashed = time.Now(), signal == syscall.SIGKILL
	if in.crashed {
		in.Kill()
	} else if err = in.Terminate(); err != nil {
		err = fmt.Errorf("terminate instance %s: %w", in.addr, err)
	}
	in.exited = time.Now()
	return err
}

func endAll(instances []*instance, signal syscall.Signal) (err error) {
	for _, in := range instances {
		err = errors.Join(err, in.end(signal))
	}
	return err
}

// runInstance is the main function of a dummy service that the test starts. It serves HTTP and gRPC
// health checks until ctx ends.
func runInstance(ctx context.Context, args []string) error {
	address := flag.String("address", "", "IP address of the instance")
	name := flag.String("register", "", "register the instance for this service")
	endpoints := flag.String("endpoints", "", "client addresses of the members")
	ttl := flag.Duration("ttl", 0, "TTL of the registration")
	_ = flag.CommandLine.Parse(args) // Parse exits after an error
	listener, err := net.Listen("tcp", net.JoinHostPort(*address, strconv.Itoa(instancePort)))
	if err != nil {
		return err
	}
	server := instanceServer(*address)
	go func() { _ = server.Serve(listener) }() // ends with the process
	if *name == "" {
		<-ctx.Done()
		return nil
	}
	c, err := client.New(client.Config{Endpoints: strings.Split(*endpoints, ",")})
	if err != nil {
		return err
	}
	defer c.Close()
	r, err := service.Register(ctx, c, service.Instance{Service: *name, Address: *address, Port: instancePort, Tags: []string{"v2"}}, service.TTL(*ttl))
	if err != nil {
		return err
	}
	<-ctx.Done()
	return r.Close(ctx)
}

// instanceServer returns a server that responds to HTTP requests with its address. The path
// /metrics has an empty response, which is valid for Prometheus.
func instanceServer(address string) *http.Server {
	grpcServer := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(grpcServer, health.NewServer())
	server := &http.Server{Protocols: new(http.Protocols), ReadHeaderTimeout: patience}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			grpcServer.ServeHTTP(w, r)
		} else if r.URL.Path != "/metrics" {
			fmt.Fprint(w, address)
		}
	})
	return server
}
