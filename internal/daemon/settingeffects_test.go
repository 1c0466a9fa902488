package daemon

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/logtest"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// parseFlags returns the settings of a command line of 'concord serve', and its options.
func parseFlags(t *testing.T, log *slog.Logger, line string) (*Settings, []concord.Option) {
	s := DefaultSettings()
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	s.AddFlags(flags)
	succeed(t, flags.Parse(strings.Fields("--dns-addr=off "+line)))
	succeed(t, s.Load(flags, ""))
	succeed(t, s.Check())
	opts, err := s.nodeOptions(log)
	succeed(t, err)
	return &s, opts
}

// withServer runs a test in virtual time, with a connection to a member with the given flags.
func withServer(t *testing.T, line string, test func(*testing.T, *grpc.ClientConn)) {
	virtual.Subtest(t, line, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		s, opts := parseFlags(t, log, line)
		s.clients = virtual.Listen(t)
		cfg, err := s.serverConfig(&memberProcess{log: log})
		succeed(t, err)
		ready := make(chan struct{})
		m := process.Member{Dir: virtual.DataDir, Options: opts, Server: cfg, Limits: s.Limits, SharesProcess: true}
		m.Serving = func(*concord.Node) []process.Task {
			close(ready)
			return nil
		}
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() {
			if _, err := m.Run(new(virtual.Machine).Context(t.Context()), new(process.Systemd)); err != nil {
				t.Error(err)
			}
		})
		<-ready
		conn, err := grpc.NewClient("passthrough:///"+s.clients.Addr().String(),
			grpc.WithContextDialer(virtual.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
		succeed(t, err)
		defer conn.Close()
		test(t, conn)
	})
}

// expectSuccesses checks that an attempt succeeds the given number of times, and then fails.
func expectSuccesses(t *testing.T, want int, attempt func() bool) {
	t.Helper()
	got := 0
	for got <= want && attempt() {
		got++
	}
	if got != want {
		t.Errorf("got %d successes, want %d", got, want)
	}
}

func addWatch(stream pb.Watch_WatchClient) bool {
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: create}) // Recv returns the error
	response, err := stream.Recv()
	return err == nil && !response.Canceled
}

func TestEffectOfClientLimits(t *testing.T) {
	withServer(t, "--max-watches=1000", func(t *testing.T, conn *grpc.ClientConn) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		succeed(t, err)
		expectSuccesses(t, 1000, func() bool { return addWatch(stream) })
	})
	withServer(t, "--max-streams=500", func(t *testing.T, conn *grpc.ClientConn) {
		expectSuccesses(t, 500, func() bool {
			stream, err := pb.NewWatchClient(conn).Watch(t.Context())
			return err == nil && addWatch(stream)
		})
	})
	withServer(t, "--rate-limit=100/500", func(t *testing.T, conn *grpc.ClientConn) {
		read := func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
			return err == nil
		}
		expectSuccesses(t, 500, read)
		time.Sleep(time.Second)
		expectSuccesses(t, 100, read)
	})
}

func TestEffectOfSlowRequestThreshold(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		var log logtest.Buffer
		var machine virtual.Machine
		_, opts := parseFlags(t, slog.New(slog.NewTextHandler(&log, nil)), "--slow-request-threshold=250ms")
		n, err := concord.Open(machine.Context(t.Context()), virtual.DataDir, opts...)
		succeed(t, err)
		defer n.Close()
		for lines, took := range []time.Duration{240 * time.Millisecond, 260 * time.Millisecond} {
			time.Sleep(time.Minute)
			machine.DelayNextSync(took)
			_, err := n.Put(t.Context(), "k", "v")
			succeed(t, err)
			time.Sleep(time.Second)
			if got := strings.Count(log.String(), "slow request"); got != lines {
				t.Errorf("after a put of %v: got %d lines about slow requests, want %d", took, got, lines)
			}
		}
	})
}

func TestEffectOfElectionTimeout(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		_, opts := parseFlags(t, slog.New(slog.DiscardHandler), "--heartbeat-interval=500ms --election-timeout=5s")
		c := concordtest.Start(t, 3, opts...)
		leader := c.Leader()
		time.Sleep(time.Minute)
		c.Partition([]int{leader}, []int{(leader + 1) % 3, (leader + 2) % 3})
		start := time.Now()
		c.Leader()
		// A split vote takes further timeouts, so only the lower bound is certain.
		if got := time.Since(start); got < 4*time.Second {
			t.Errorf("got a new leader after %v, want at least the timeout minus two heartbeats", got)
		}
	})
}

// The long scenarios and TestRetentionOfOneYear check the effect of a schedule.
func TestBackupFlagsReachTheSchedule(t *testing.T) {
	s, _ := parseFlags(t, slog.New(slog.DiscardHandler), "--backup-to="+t.TempDir()+
		" --backup-interval=1h --backup-keep-all=7d --backup-keep-daily=30 --backup-keep-weekly=8 --backup-keep-monthly=24")
	got, err := s.Backups.schedule(s.DataDir)
	succeed(t, err)
	want := kv.BackupSchedule{
		Destination: got.Destination, Interval: time.Hour, KeepAll: 7 * 24 * time.Hour, KeepDaily: 30, KeepWeekly: 8, KeepMonthly: 24,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// systemd kills a member that is still moving its clients when the timeout of the stop ends.
func TestUnitOutlastsTheMoveOfItsClients(t *testing.T) {
	unit, err := os.ReadFile("../../deploy/systemd/concord.service")
	succeed(t, err)
	var timeout time.Duration
	for line := range strings.Lines(string(unit)) {
		switch directive, value, _ := strings.Cut(strings.TrimSpace(line), "="); directive {
		case "Environment":
			name, text, _ := strings.Cut(value, "=")
			t.Setenv(name, text)
		case "TimeoutStopSec":
			timeout, err = time.ParseDuration(value)
			succeed(t, err)
		}
	}
	s, _ := parseFlags(t, slog.New(slog.DiscardHandler), "")
	if move := s.Limits.Dismissal; move != time.Minute || timeout < move+30*time.Second {
		t.Errorf("got %v for the move and %v for the stop, want 1m and at least 30s more", move, timeout)
	}
}
