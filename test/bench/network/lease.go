package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// measureLeases measures puts while many leases are renewed. It uses two clusters of the same
// store, of which only one has the leases, and measures them alternately for three TTLs. If there
// are three members, the leader is killed and restarted halfway. No lease may expire while it is
// renewed; after the renewals stop, all leases must expire.
func (s *settings) measureLeases(ctx context.Context, clusters []*servers) error {
	for _, plain := range clusters {
		if err := s.measureLeasesOf(ctx, plain); err != nil {
			return fmt.Errorf("%s: leases: %w", plain.name, err)
		}
	}
	return nil
}

func (s *settings) measureLeasesOf(ctx context.Context, plain *servers) error {
	loaded, err := s.startTwin(ctx, plain, "leases")
	defer loaded.stop()
	if err != nil {
		return err
	}
	pair := []*servers{loaded, plain}
	for _, c := range pair {
		if err := s.fill(ctx, c, s.keys); err != nil {
			return err
		}
	}
	l := &leases{c: loaded, ids: make([]int64, s.leases), ttl: s.ttl}
	keeping, release := context.WithCancel(ctx)
	defer release()
	start := time.Now()
	var group sync.WaitGroup
	if err := l.grant(keeping, &group, s.streams); err != nil {
		return err
	}
	if err := l.measureIdle(keeping); err != nil {
		return err
	}
	fmt.Printf("-- %s: all leases are renewed every %v\n", loaded.name, s.ttl/3)
	for first := true; first || time.Since(start) < 3*s.ttl/2; first = false {
		if err := s.compare(keeping, pair, "put"); err != nil {
			return err
		}
	}
	if s.members > 1 {
		if err := l.failOver(keeping); err != nil {
			return err
		}
	}
	time.Sleep(3*s.ttl - time.Since(start))
	if err := l.all(ctx, len(l.ids)); err != nil {
		return err
	}
	fmt.Printf("leases     %-12s %d exist after %v and %d renewals, none expired, %d streams failed\n", loaded.name, len(l.ids),
		time.Since(start).Round(time.Second), l.renewed.Load(), l.broken.Load())
	release()
	group.Wait()
	start = time.Now()
	for {
		err := l.all(ctx, 0)
		if err == nil {
			break
		}
		if time.Since(start) > 2*s.ttl {
			return fmt.Errorf("cannot check the leases %v after their last renewal: %w", 2*s.ttl, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
	fmt.Printf("leases     %-12s all expired and their keys deleted %v after the last renewal\n", loaded.name, time.Since(start).Round(time.Second/10))
	return nil
}

// leases is a type that manages many leases, each with one attached key. It renews the leases on a
// few gRPC streams.
type leases struct {
	c   *servers
	ids []int64
	ttl time.Duration

	renewed, broken, lost atomic.Int64
}

const leasePrefix = "lease/"

// share is the subset of the leases that one stream renews. Leases can be added while the stream
// runs.
type share struct {
	every time.Duration // time between two renewals

	mu  sync.Mutex
	ids []int64
}

func (s *share) add(id int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ids = append(s.ids, id)
}

// all returns the leases that the stream renews now. The caller must not change the returned slice.
func (s *share) all() []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ids[:len(s.ids):len(s.ids)]
}

// grant creates all leases and keys, and renews the leases in the background until ctx ends.
func (l *leases) grant(ctx context.Context, group *sync.WaitGroup, streams int) error {
	before, err := l.c.memory("VmRSS")
	if err != nil {
		return err
	}
	start := time.Now()
	err = runAll(streams, func(first int) error {
		// Start the renewals as soon as the first lease exists. Granting all leases may take longer
		// than the TTL, so the first leases could otherwise expire.
		own := &share{every: l.ttl / 3 / time.Duration(max(1, len(l.ids)/streams))}
		group.Go(func() { l.renew(ctx, first, own) })
		for i := first; i < len(l.ids); i += streams {
			client := l.c.conns[i%len(l.c.conns)]
			g, err := client.Grant(ctx, int64(l.ttl/time.Second))
			if err != nil {
				return err
			}
			if _, err := client.Put(ctx, leasePrefix+strconv.Itoa(i), "x", clientv3.WithLease(g.ID)); err != nil {
				return err
			}
			l.ids[i] = int64(g.ID)
			own.add(int64(g.ID))
		}
		return nil
	})
	if err != nil {
		return err
	}
	took := time.Since(start)
	after, err := l.c.memory("VmRSS")
	if err != nil {
		return err
	}
	fmt.Printf("leases     %-12s %d granted with one key each in %v, resident memory %.0f MiB before, plus %.2f KiB per lease and member\n", l.c.name, len(l.ids),
		took.Round(time.Millisecond), before, (after-before)*1024/float64(len(l.ids)*len(l.c.processes)))
	return nil
}

// measureIdle measures and prints the cost of renewing the leases while there is no other load.
func (l *leases) measureIdle(ctx context.Context) error {
	before, err := l.c.cpu()
	if err != nil {
		return err
	}
	start, renewed := time.Now(), l.renewed.Load()
	select {
	case <-time.After(l.ttl / 3):
	case <-ctx.Done():
	}
	after, err := l.c.cpu()
	if err != nil {
		return err
	}
	n := float64(l.renewed.Load() - renewed)
	fmt.Printf("leases     %-12s %.0f renewals/s without other load, %.1f µs server CPU per renewal\n", l.c.name,
		n/time.Since(start).Seconds(), float64((after-before).Microseconds())/n)
	return nil
}

// renew renews the leases until ctx ends. When a stream fails, renew opens a new stream
// to the next member.
func (l *leases) renew(ctx context.Context, place int, own *share) {
	for ; ctx.Err() == nil; place++ {
		l.renewOnStream(ctx, l.c.conns[place%len(l.c.conns)], own)
		if ctx.Err() == nil {
			l.broken.Add(1)
			time.Sleep(50 * time.Millisecond)
		}
	}
}

// renewOnStream opens a stream and renews leases on it until the stream fails. It first renews all
// leases at once, because the previous stream may have failed before it renewed some of them. After
// that, it spreads the renewals evenly over each third of the TTL.
func (l *leases) renewOnStream(ctx context.Context, client *clientv3.Client, own *share) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return
	}
	go func() {
		defer cancel()
		for {
			r, err := stream.Recv()
			if err != nil {
				return
			}
			if r.TTL <= 0 {
				l.lost.Add(1)
			}
			l.renewed.Add(1)
		}
	}()
	behind := len(own.all())
	tick := time.NewTicker(own.every)
	defer tick.Stop()
	for n, next := 0, 0; ; n++ {
		if n >= behind {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
		}
		ids := own.all()
		if len(ids) == 0 {
			continue
		}
		if next >= len(ids) {
			next = 0
		}
		if stream.Send(&pb.LeaseKeepAliveRequest{ID: ids[next]}) != nil {
			return
		}
		next++
	}
}

// failOver kills the leader, restarts it, and prints the longest time without an acknowledged put.
func (l *leases) failOver(ctx context.Context) error {
	victim := l.c.leader(ctx)
	if victim < 0 {
		return errors.New("no leader")
	}
	others := l.c.conns[(victim+1)%len(l.c.processes)]
	last, longest := time.Now(), time.Duration(0)
	l.c.processes[victim].Kill()
	for end := last.Add(l.ttl / 6); time.Now().Before(end); {
		try, cancel := context.WithTimeout(ctx, time.Second)
		_, err := others.Put(try, "ready", "")
		cancel()
		if err == nil {
			longest = max(longest, time.Since(last))
			last = time.Now()
		}
	}
	longest = max(longest, time.Since(last))
	fmt.Printf("leases     %-12s leader killed: longest time without an acknowledged put %v\n", l.c.name, longest.Round(time.Millisecond))
	return l.c.launch(victim)
}

// The method all checks that the cluster has the given number of leases, and as many attached keys. Unless that number is 0, it also
// checks that no renewal has failed with "lease not found".
func (l *leases) all(ctx context.Context, want int) error {
	got, err := l.c.conns[0].Leases(ctx)
	if err != nil {
		return err
	}
	keys, err := l.c.conns[0].Get(ctx, leasePrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	if len(got.Leases) != want || keys.Count != int64(want) || want > 0 && l.lost.Load() > 0 {
		return fmt.Errorf("the cluster has %d leases and %d keys that are attached to leases, want %d of each; %d renewals failed because the lease did not exist", len(got.Leases), keys.Count, want, l.lost.Load())
	}
	return nil
}
