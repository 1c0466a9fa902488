// Slowlink tests that a follower catches up over a slow network. It stops the follower, writes
// data, and restarts the follower while clients read and write. The traffic must not exceed twice
// the size of the missed data. The program needs root and iproute2.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const valueBytes = 100_000

var (
	program = flag.String("binary", "concord", "the program")
	backlog = flag.Int("backlog", 1000, "the writes that the follower misses, in MB")
	mbits   = flag.Int("link", 100, "the bandwidth towards the follower, in Mbit/s")
	writes  = flag.Int("writes", 20, "writes of 100 kB per second while the follower catches up")
	reads   = flag.Int("reads", 1000, "linearizable reads per second while the follower catches up")
)

func main() {
	flag.Parse()
	run := measure
	if !cluster.Isolated() {
		run = func() error { return cluster.RunIsolated(os.Args[1:]...) }
	}
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func measure() (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute)
	defer cancel()
	network, err := cluster.NewNetwork("", 3, 1)
	defer func() { err = errors.Join(err, network.Close()) }()
	if err := errors.Join(err, network.Hub.IP("addr add 10.77.0.1/24 dev br0")); err != nil {
		return err
	}
	dir := os.TempDir() // RunIsolated removes it
	if _, err := cluster.Run(*program, "secret", dir+"/secret"); err != nil {
		return err
	}
	c, err := cluster.New(cluster.Config{Program: *program, Dir: dir, Size: 3, Network: network})
	if err != nil {
		return err
	}
	defer c.Close()
	for _, m := range c.Members {
		m.Args = m.ServeArgs("--cluster=catchup", "--bootstrap-expect=3", "--secret-file", dir+"/secret", "--dns-addr=off",
			"--peer-addr", m.PeerAddr, "--insecure", "--no-multicast", "--join", c.Members[0].PeerAddr)
	}
	if err := errors.Join(c.Launch(), c.Connect(client.Config{Endpoints: c.Endpoints()[:2], Timeout: time.Minute})); err != nil {
		return err
	}
	if err := catchUp(ctx, c.Client, c.Members); err != nil {
		for _, m := range c.Members {
			output, _ := os.ReadFile(m.LogFile) // only for analysis
			log.Printf("output of %s:\n%s", m.Name, output)
		}
		return err
	}
	return nil
}

func catchUp(ctx context.Context, c *client.Client, members []*cluster.Member) error {
	follower, value := members[2], make([]byte, valueBytes)
	rand.Read(value)
	put := func(ctx context.Context, i int) error {
		_, err := c.Txn(ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: fmt.Append(nil, "key/", i), Value: value}}})
		return err
	}
	if err := waitCaughtUp(ctx, members, time.Minute); err != nil {
		return err
	}
	follower.Kill()
	for i := range *backlog * 1e6 / valueBytes {
		if err := cluster.Retry(ctx, time.Minute, func(ctx context.Context) error { return put(ctx, i) }); err != nil {
			return err
		}
	}
	limit := fmt.Sprintf("qdisc add dev p2 root tbf rate %dmbit burst 128kb latency 50ms", *mbits)
	if _, err := cluster.Run("tc", strings.Fields(limit)...); err != nil {
		return err
	}
	load, stop := context.WithCancel(ctx)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	written := repeat(load, &clients, *writes, func() error { return put(load, 0) })
	read := repeat(load, &clients, *reads, func() error {
		_, err := c.Range(load, kv.Range{Key: []byte("missing")})
		return err
	})
	began := time.Now()
	if err := follower.Start(); err != nil {
		return err
	}
	failure := waitCaughtUp(ctx, members, 15*time.Minute)
	missed := int64(*backlog)*1e6 + written.Load()*valueBytes
	sent, err := sentBytes()
	log.Printf("after %v, %d writes and %d reads, the link has carried %d MB for %d MB of values",
		time.Since(began).Round(time.Second), written.Load(), read.Load(), sent/1e6, missed/1e6)
	if sent > 2*missed {
		err = errors.New("the link has carried more than twice the missed data")
	}
	return errors.Join(failure, err)
}

// repeat calls f at most perSecond times per second until ctx ends. The result counts the
// successful calls.
func repeat(ctx context.Context, clients *sync.WaitGroup, perSecond int, f func() error) *atomic.Int64 {
	const concurrent = 10
	var count atomic.Int64
	ticks := time.Tick(time.Second / time.Duration(max(perSecond, 1)))
	for range concurrent {
		clients.Go(func() {
			for ctx.Err() == nil {
				<-ticks
				if f() == nil {
					count.Add(1)
				}
			}
		})
	}
	return &count
}

// waitCaughtUp waits until the restarted follower, members[2], has applied the log up to a recent
// commit index of the first member.
func waitCaughtUp(ctx context.Context, members []*cluster.Member, timeout time.Duration) error {
	c, err := client.New(client.Config{Endpoints: []string{members[0].ClientAddr, members[2].ClientAddr}})
	if err != nil {
		return err
	}
	defer c.Close()
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		first, err := c.Status(ctx, members[0].ClientAddr)
		if err != nil {
			return err
		}
		time.Sleep(time.Second)
		last, err := c.Status(ctx, members[2].ClientAddr)
		if err == nil && (first.Leader == 0 || last.Applied < first.Committed) {
			return fmt.Errorf("the follower has applied %d of %d entries", last.Applied, first.Committed)
		}
		return err
	})
}

// sentBytes returns the number of bytes sent to the follower so far, including packet headers.
func sentBytes() (sent int64, err error) {
	statistics, err := cluster.Run("tc", "-s", "qdisc", "show", "dev", "p2")
	if err != nil {
		return 0, err
	}
	_, number, _ := strings.Cut(statistics, "Sent ")
	_, err = fmt.Sscan(number, &sent)
	return sent, err
}
