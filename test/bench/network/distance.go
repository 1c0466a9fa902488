package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// distanceRows returns the benchmarks with a delay between the members. Clients have no delay.
func (s *settings) distanceRows(stores []string) (rows []releaseRow) {
	for _, roundTrip := range []time.Duration{2 * time.Millisecond, 30 * time.Millisecond} {
		for _, callers := range []int{3, 99} {
			name := fmt.Sprintf("%d callers, round trip of %d ms", callers, roundTrip.Milliseconds())
			apart := []layout{{members: 3, roundTrip: roundTrip}}
			rows = append(rows,
				releaseRow{"put, " + name, apart, stores, s.etcdClient(put, callers)},
				releaseRow{"get, " + name, apart, stores, s.etcdClient(get, callers)})
		}
	}
	return rows
}

// addDistance lets the members reach each other only through relays, which add roundTrip. Call it
// before the members start. The relays end with ctx.
func (c *servers) addDistance(ctx context.Context, roundTrip time.Duration) error {
	relays := map[string]string{} // by the peer address
	for _, m := range c.Members {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, func() { _ = l.Close() })
		go relay(l, m.PeerAddr, roundTrip/2)
		relays[m.PeerAddr] = l.Addr().String()
	}
	advertising := []string{"--peers", "--initial-cluster", "--initial-advertise-peer-urls"}
	for _, m := range c.Members {
		for i, flag := range m.Args {
			if slices.Contains(advertising, flag) {
				m.Args[i+1] = replaceAddrs(m.Args[i+1], relays)
			}
		}
	}
	return nil
}

// replaceAddrs replaces the address at the end of each item of a list with commas.
func replaceAddrs(list string, replacements map[string]string) string {
	items := strings.Split(list, ",")
	for i, item := range items {
		start := strings.LastIndexAny(item, "=/") + 1
		items[i] = item[:start] + replacements[item[start:]]
	}
	return strings.Join(items, ",")
}

// relay forwards the connections of l to target, with a delay in each direction.
func relay(l net.Listener, target string, delay time.Duration) {
	var copies sync.WaitGroup
	defer copies.Wait()
	for {
		from, err := l.Accept()
		if err != nil {
			return
		}
		to, err := net.Dial("tcp", target)
		if err != nil {
			_ = from.Close() // the member has not started yet
			continue
		}
		copies.Go(func() { copyLate(to, from, delay) })
		copies.Go(func() { copyLate(from, to, delay) })
	}
}

// copyLate copies data until from ends, and then closes to. It keeps reading while earlier data
// waits, so that the delay does not limit the throughput.
func copyLate(to, from net.Conn, delay time.Duration) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 4096)
	go func() {
		defer close(packets)
		buf := make([]byte, 64<<10)
		for {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			packets <- packet{data: bytes.Clone(buf[:n]), due: time.Now().Add(delay)}
		}
	}()
	defer to.Close()
	for p := range packets {
		sleepUntil(p.due)
		_, _ = to.Write(p.data) // after an error, the copy in the other direction closes from
	}
}

// sleepUntil is more precise than time.Sleep, which can be a millisecond late in an idle process.
func sleepUntil(t time.Time) {
	time.Sleep(time.Until(t) - 2*time.Millisecond)
	for left := time.Until(t); left > 0; left = time.Until(t) {
		_, _ = unix.Select(0, nil, nil, nil, new(unix.NsecToTimeval(int64(left)))) // a signal ends it early
	}
}
