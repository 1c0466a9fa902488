// Command limits tests whether a member protects itself from misbehaving clients. It starts
// a 'concord serve' process and eight clients that write. At the same time it opens:
//
//   - thousands of idle connections
//   - watches whose client never reads
//   - requests that send one byte of their headers per second
//   - requests whose messages are never complete
//   - many writes of large values at once
//   - many reads of all data at once, and hundreds of thousands of watches on one stream
//   - requests that need far more memory than their size: conditions, patches, empty operations
//   - watches with large events that are never read, and thousands of requests that wait for a lock
//   - streams with thousands of small requests whose responses are never read
//
// The writes must continue, also those of new clients, and the resident memory of the process must
// stay below 1.5 times its limit. The member must close the slow connections with the documented
// errors. When all these clients have ended, the process must have as many sockets and goroutines
// as before.
//
//	go -C test/programs run ./limits
//	go -C test/programs run ./limits -memory-limit 256MiB -only 'large|watches on one'
//	go -C test/programs run ./limits -nofile 1024 -only idle
//
// Each connection needs a file descriptor in both processes: see ulimit -n.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"syscall"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// options are the flags.
type options struct {
	cluster.Workspace
	idle, watchers, slow, incomplete           int
	data, readers, manyWatches, leases, nofile int
	largeValue, streams, waiters               int
	memoryLimit, only                          string
}

func main() {
	var o options
	o.AddFlags()
	flag.IntVar(&o.idle, "idle", 10_000, "number of idle connections")
	flag.IntVar(&o.watchers, "watchers", 1000, "number of watches whose client never reads")
	flag.IntVar(&o.slow, "slow", 500, "number of requests that send one header byte per second, and of connections that send nothing")
	flag.IntVar(&o.incomplete, "hoarders", 300, "number of connections that each send 16 incomplete messages of 1 MiB")
	flag.StringVar(&o.memoryLimit, "memory-limit", "2GiB", "memory limit of the member; its resident memory must stay below 1.5 times this limit")
	// The result must fit with a limit of 256 MiB, of which the member uses up to 176 MiB before it
	// compacts the large values of the first step.
	flag.IntVar(&o.data, "data", 48, "total size of the keys that many clients read at once, in MiB")
	flag.IntVar(&o.readers, "readers", 60, "number of clients that read all these keys at once")
	flag.IntVar(&o.largeValue, "large-value", 30, "size of the values that eight clients write at once, in MiB")
	flag.IntVar(&o.manyWatches, "many-watches", 500_000, "number of watches on one stream")
	flag.IntVar(&o.streams, "streams", 400, "number of streams with large events or long conditions")
	flag.IntVar(&o.waiters, "waiters", 5000, "number of HTTP requests that wait for one lock")
	flag.IntVar(&o.leases, "leases", 20_000, "number of leases in a list")
	flag.IntVar(&o.nofile, "nofile", 0, "maximum number of file descriptors of the member (default: that of this program)")
	flag.StringVar(&o.only, "only", "", "run only the steps whose name matches this regular expression")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "limits:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	if err := o.Prepare(ctx); err != nil {
		return err
	}
	m, err := startMember(o)
	if err != nil {
		return err
	}
	defer m.Kill()
	w, err := startWriters(ctx, m)
	if err != nil {
		return err
	}
	defer w.stop()
	if err := cluster.Pause(ctx, 3*time.Second); err != nil {
		return err
	}
	before, err := m.usage()
	if err != nil {
		return err
	}
	fmt.Printf("before: %v; %s\n", before, w.summary())
	c := &badClients{member: m, options: o}
	defer c.close()
	if err := c.runAll(ctx, w); err != nil {
		return fmt.Errorf("%w (the log output of the member is in %s)", err, m.LogFile)
	}
	c.close()
	if err := c.waitForUsage(ctx, before, w); err != nil {
		return err
	}
	w.stop()
	m.Kill()
	return o.Remove()
}

// runAll runs each kind of misbehaving client in turn. After each kind, it checks the member's
// memory usage and the puts of the well-behaved clients.
func (c *badClients) runAll(ctx context.Context, w *writers) error {
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"idle connections", c.openIdle}, {"watches that are never read", c.openWatches}, {"slow headers and silent connections", c.sendSlowHeaders},
		{"incomplete messages", c.sendIncompleteMessages}, {"end of the watches", c.checkWatchesEnded},
		{"large values", c.writeLargeValues},
		{"keys for large reads", c.fillKeys}, {"large ranges", c.readRanges}, {"large transactions", c.readTransactions},
		{"large snapshots", c.readSnapshots}, {"large JSON responses", c.readGateway}, {"lists of leases", c.listLeases},
		{"large values as JSON", c.readAsJSON}, {"large lists of operations", c.sendManyOperations},
		{"large values with conditions", c.evaluateConditions}, {"large values with patches", c.patchValues},
		{"large events of HTTP streams", c.openUnreadStreams}, {"large events of the gateway", c.openUnreadGatewayWatches},
		{"large events of gRPC watches", c.openUnreadWatches}, {"large watch requests", c.openExpensiveWatches},
		{"large services", c.readServices}, {"large queue of a lock", c.waitForLock},
		{"unread responses", c.leaveResponsesUnread}, {"unread responses of the gateway", c.leaveGatewayResponsesUnread},
		{"blocked watches on one stream", c.blockManyWatches},
		{"watches on one stream", c.openManyWatches},
	} {
		if c.only != "" && !regexp.MustCompile(c.only).MatchString(step.name) {
			continue
		}
		start := time.Now()
		stop := c.measureResident()
		err := step.run(ctx)
		most := stop()
		if err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		u, err := c.usage()
		if err != nil {
			return err
		}
		c.maxResident = max(c.maxResident, most)
		fmt.Printf("%s: %v; at most %d MiB resident memory; after the step %v; %s\n", step.name, time.Since(start).Round(100*time.Millisecond), most>>20, u, w.summary())
		if err := errors.Join(w.check(), c.writeAsNewClient(ctx), c.deleteStepKeys(ctx)); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
	}
	limit, err := c.metric("concord_memory_limit_bytes")
	if err == nil && c.maxResident > int64(limit)*3/2 {
		err = fmt.Errorf("resident memory of the member was %d MiB, want at most 1.5 times its limit of %d MiB", c.maxResident>>20, limit>>20)
	}
	return err
}
