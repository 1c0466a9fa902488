// Command memory fills two members with data, each in a cgroup with a memory limit of 1 GiB. The
// members must survive large range reads, a backup, a restart and a snapshot transfer. The command
// needs root.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const limit = 1 << 30

type member struct {
	*client.Client
	*cluster.Member
}

type run struct {
	ctx             context.Context
	leader, learner member
	value           []byte
	keys            int
}

func main() {
	binary, size := flag.String("binary", "concord", "the program"), flag.Int("value", 256, "bytes per value")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	(&run{ctx: ctx, value: make([]byte, *size)}).all(*binary)
}

func check(err error) {
	if err != nil {
		panic(err) // unlike os.Exit, a panic runs the deferred calls that remove the members
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// newGroup creates a cgroup of version 1 or 2, without swap.
func newGroup() string {
	parent, files := "/sys/fs/cgroup", []string{"memory.max", "memory.swap.max"}
	if own := regexp.MustCompile(`:memory:(.*)`).FindSubmatch(must(os.ReadFile("/proc/self/cgroup"))); own != nil {
		parent, files = parent+"/memory"+string(own[1]), []string{"memory.limit_in_bytes", "memory.swappiness"}
	}
	dir := must(os.MkdirTemp(parent, "concord-test-"))
	check(os.WriteFile(filepath.Join(dir, files[0]), fmt.Append(nil, limit), 0))
	_ = os.WriteFile(filepath.Join(dir, files[1]), []byte("0"), 0) // a kernel without swap lacks the file
	return dir
}

func (r *run) start(m *member) {
	check(m.Start())
	r.catchUp(m)
}

func (r *run) catchUp(m *member) {
	check(cluster.Retry(r.ctx, 3*time.Minute, func(ctx context.Context) error {
		m.peak()
		_, err := m.Range(ctx, kv.Range{Key: key(0)})
		return err
	}))
}

// peak returns the highest resident memory of the member in MiB. It panics if the process has
// ended.
func (m *member) peak() int {
	bytes, err := m.Memory("VmHWM")
	if err != nil {
		panic("a member has ended: " + m.Output())
	}
	return int(bytes >> 20)
}

func (r *run) report(step string) {
	log.Printf("%s: peaks of %d and %d MiB", step, r.leader.peak(), r.learner.peak())
}

func (r *run) all(binary string) {
	dir := must(os.MkdirTemp("", "concord-memory-"))
	defer os.RemoveAll(dir)
	must(cluster.Run(binary, "secret", dir+"/secret"))
	c := must(cluster.New(cluster.Config{Program: "sh", Dir: dir, Size: 2}))
	defer c.Close()
	for i, m := range []*member{&r.leader, &r.learner} {
		m.Member = c.Members[i]
		m.Client = must(client.New(client.Config{Endpoints: []string{m.ClientAddr}, Timeout: time.Minute}))
		group := newGroup()
		defer os.Remove(group)
		defer m.Kill() // only an empty cgroup can be removed
		serve := m.ServeArgs("--cluster=memory", "--secret-file", dir+"/secret", "--peer-addr", m.PeerAddr, "--join", r.leader.PeerAddr,
			"--gossip-addr=127.0.0.1:0", "--dns-addr=off", "--no-multicast", []string{"--bootstrap-expect=1", "--never-vote"}[i])
		m.Args = append([]string{"-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, group, binary}, serve...)
		r.start(m)
	}
	r.fill()
	r.report(fmt.Sprintf("full with %d keys", r.keys))
	r.list()
	r.report("large lists")
	must(cluster.Run(binary, "backup", "create", dir+"/backup", "--endpoints", r.leader.ClientAddr, "--timeout=5m"))
	r.report("backup")
	r.catchUp(&r.learner)
	r.learner.Kill()
	r.replace()
	r.leader.Kill()
	r.start(&r.leader)
	r.start(&r.learner)
	if !strings.Contains(r.learner.Output(), "receiving a snapshot") {
		panic("the learner needed no snapshot")
	}
	r.report("restart and snapshot")
	must(r.leader.Txn(r.ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: key(0), End: key(r.keys)}}}))
	r.leader.Kill()
	r.start(&r.leader)
	r.report("restart after the deletion of all keys")
}

func key(n int) []byte { return fmt.Appendf(nil, "key/%08d", n) }

func (r *run) write(kind kv.OpKind, first, count, step int) error {
	var t kv.Txn
	for i := range count {
		t.Success = append(t.Success, kv.Op{Kind: kind, Key: key(first + i*step)})
		if kind == kv.OpPut {
			t.Success[i].Value = r.value
		}
	}
	_, err := r.leader.Txn(r.ctx, t)
	return err
}

func (r *run) fill() {
	batch := min(2000, 1<<20/len(r.value))
	for refused := 0; refused < 3; {
		if err := r.write(kv.OpPut, r.keys, batch, 1); errors.Is(err, kv.ErrNoSpace) {
			refused++
			check(cluster.Pause(r.ctx, time.Second))
		} else {
			r.keys += must(batch, err)
		}
	}
}

// list sends concurrent range reads of increasing size to the leader. The leader may refuse only
// reads of more than 64 MiB.
func (r *run) list() {
	for _, mib := range []int{64, 90, 180, 1024} {
		count, errs := int64(mib<<20/(len(r.value)+140)), make([]error, 6)
		var readers sync.WaitGroup
		for i := range errs {
			readers.Go(func() {
				res, err := r.leader.Range(r.ctx, kv.Range{Key: key(0), End: key(r.keys), Limit: count})
				if int64(len(res.KVs)) != count && (mib == 64 || kv.CodeOf(err) != kv.ResourceExhausted) {
					errs[i] = fmt.Errorf("%d of %d keys: %v", len(res.KVs), count, err)
				}
			})
		}
		readers.Wait()
		check(errors.Join(errs...))
	}
}

// replace deletes some keys, writes large values, and logs the leader's peak memory use.
func (r *run) replace() {
	// Deleting every eighth key fragments the leader's memory without freeing a whole page.
	for first := 0; first < r.keys; first += 8000 {
		check(r.write(kv.OpDelete, first, 1000, 8))
	}
	// Write so much data that the learner needs a snapshot to catch up.
	r.value = make([]byte, 1<<20)
	for range 1500 {
		check(cluster.Retry(r.ctx, time.Minute, func(context.Context) error { return r.write(kv.OpPut, 0, 1, 1) }))
	}
	log.Printf("writes after deletions: peak of %d MiB", r.leader.peak())
}
