//go:build unix

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
)

// workerArgument makes the command run as a worker.
const workerArgument = "worker"

// fenceKeys is the prefix of the keys that workers write with a lock. The rest of the key is the
// name of the lock, and the value is the fencing token.
const fenceKeys = "fence/"

// A worker prints holdStart when it starts to use a lock, and holdEnd when it stops. The line
// continues with the lock name, the fencing token and the time in nanoseconds.
const (
	holdStart = "start"
	holdEnd   = "end"
)

// runWorker acquires random locks until it receives SIGTERM.
func runWorker(args []string) error {
	flags := flag.NewFlagSet(workerArgument, flag.ContinueOnError)
	endpoints := flags.String("endpoints", "", "comma-separated client addresses")
	ttl := flags.Duration("ttl", 0, "TTL of the locks")
	locks := flags.Int("locks", 1, "number of locks")
	if err := flags.Parse(args); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	c, err := client.New(client.Config{Endpoints: strings.Split(*endpoints, ",")})
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		name := fmt.Sprint("lock-", rand.IntN(*locks))
		l, err := coord.Acquire(ctx, c, name, coord.TTL(*ttl))
		if err == nil {
			use(l, c, name, *ttl)
			err = l.Release(ctx)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, name, err) // expected while the worker has no connection
		}
	}
	return c.Close()
}

// use simulates the work of a lock holder. For a random time, it sends writes with the lock's
// fencing token.
func use(l *coord.Lock, c *client.Client, name string, ttl time.Duration) {
	print := func(what string) { fmt.Println(what, name, int64(l.Token()), time.Now().UnixNano()) }
	write := func(ctx context.Context) error {
		_, err := kv.Put(ctx, coord.Fenced(c, l), fenceKeys+name, strconv.FormatInt(int64(l.Token()), 10))
		return err
	}
	print(holdStart)
	length := rand.N(time.Second)
	if rand.IntN(8) == 0 {
		length = rand.N(3 * ttl)
	}
	until := time.After(length)
	for l.Context().Err() == nil {
		if err := write(l.Context()); errors.Is(err, coord.ErrLost) {
			break
		}
		select {
		case <-until:
			print(holdEnd)
			return
		case <-l.Context().Done():
		case <-time.After(10 * time.Millisecond):
		}
	}
	print(holdEnd)
	// The worker has lost its lock. Send one more write, which the store must reject.
	ctx, cancel := context.WithTimeout(context.Background(), 2*ttl)
	defer cancel()
	_ = write(ctx) // the test checks whether the store accepted it
}
