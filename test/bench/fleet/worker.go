package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/service"
)

// A worker is a process that runs the clients of some machines. Each machine has two connections,
// so a large fleet would exceed the limit of open files of one process. The benchmark writes an
// access and then orders to the worker's input, and reads replies from its output.

// access contains what a machine needs to connect to Concord.
type access struct {
	Endpoints []string
	Authority []byte // PEM
	Token     string
	TTL       time.Duration
}

func (a *access) connect() (agent, error) {
	secure := &tls.Config{RootCAs: x509.NewCertPool()}
	secure.RootCAs.AppendCertsFromPEM(a.Authority)
	c, err := client.New(client.Config{Endpoints: a.Endpoints, EndpointOrder: client.RandomOrder, TLS: secure, Token: a.Token})
	if err != nil {
		return nil, err
	}
	return concordAgent{client: c, ttl: a.TTL}, nil
}

// action selects a method of [agent], or the start or end of what such a method uses.
type action int

const (
	doConnect action = iota
	doFollowConfig
	doFollowService
	doHoldLock
	doRegister
	doDeregister
)

type order struct {
	ID     int64
	Action action
	// Subject is the ID of the order that has connected the agent. For doDeregister, it is that of
	// the registration.
	Subject  int64
	Name     string
	Instance service.Instance
}

// reply is a value that a follower has seen, or the end of an order.
type reply struct {
	ID    int64
	Seen  uint64
	Ended bool
	Error string
}

// worker executes orders.
type worker struct {
	access access

	mu            sync.Mutex
	replies       *json.Encoder
	agents        map[int64]agent
	registrations map[int64]func(context.Context) error
}

// runWorker executes orders until its input ends. The exit of the process ends those that remain.
func runWorker(ctx context.Context) error {
	w := &worker{replies: json.NewEncoder(os.Stdout), agents: map[int64]agent{}, registrations: map[int64]func(context.Context) error{}}
	orders := json.NewDecoder(os.Stdin)
	if err := orders.Decode(&w.access); err != nil {
		return err
	}
	for {
		var o order
		if err := orders.Decode(&o); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		go func() {
			end := reply{ID: o.ID, Ended: true}
			if err := w.execute(ctx, o); err != nil {
				end.Error = err.Error()
			}
			w.send(end)
		}()
	}
}

func (w *worker) send(r reply) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.replies.Encode(r) // fails only if the benchmark has ended
}

func (w *worker) execute(ctx context.Context, o order) error {
	w.mu.Lock()
	a, deregister := w.agents[o.Subject], w.registrations[o.Subject]
	w.mu.Unlock()
	switch o.Action {
	case doConnect:
		connected, err := w.access.connect()
		w.mu.Lock()
		defer w.mu.Unlock()
		w.agents[o.ID] = connected
		return err
	case doFollowConfig:
		return a.followConfig(ctx, func(version int) { w.send(reply{ID: o.ID, Seen: uint64(version)}) })
	case doFollowService:
		return a.followService(ctx, o.Name, func(d digest) { w.send(reply{ID: o.ID, Seen: uint64(d)}) })
	case doHoldLock:
		return a.holdLock(ctx, o.Name)
	case doRegister:
		end, err := a.register(ctx, o.Instance)
		w.mu.Lock()
		defer w.mu.Unlock()
		w.registrations[o.ID] = end
		return err
	case doDeregister:
		return deregister(ctx)
	}
	return fmt.Errorf("unknown action %d", o.Action)
}
