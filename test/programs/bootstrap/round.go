package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// timeout limits each wait for the cluster. It is much longer than necessary on an idle
// machine, so that a busy machine does not cause an error.
const timeout = 2 * time.Minute

// partitions is the maximum number of groups of hosts in a network partition.
const partitions = 3

// round tests one cluster.
type round struct {
	options
	rng *rand.Rand
	dir string

	*cluster.Cluster
	network   *cluster.Network
	clusterID string // empty until a member file contains it
	faults    string // describes the faults for the output
}

type durations struct{ formed, recovered, moved time.Duration }

func (r *round) run(ctx context.Context) (took durations, err error) {
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return took, err
	}
	secret, err := exec.CommandContext(ctx, r.Program, "secret").Output()
	if err != nil {
		return took, fmt.Errorf("cannot create a cluster secret: %w", err)
	}
	if err := os.WriteFile(filepath.Join(r.dir, "secret"), secret, 0o600); err != nil {
		return took, err
	}
	hub, err := cluster.NewNamespace("hub")
	if err != nil {
		return took, err
	}
	defer func() { err = errors.Join(err, hub.Delete()) }()
	r.network, err = cluster.NewNetwork(hub, r.processes, partitions)
	defer func() { err = errors.Join(err, r.network.Close()) }()
	if err != nil {
		return took, err
	}
	r.Cluster, err = cluster.New(cluster.Config{Program: r.Program, Dir: r.dir, Size: r.processes, Network: r.network})
	if err != nil {
		return took, err
	}
	defer r.Close()
	for _, m := range r.Members {
		m.Args = []string{
			"serve", "--cluster", "demo", "--secret-file", filepath.Join(r.dir, "secret"),
			"--name", m.Name, "--data-dir", m.DataDir, "--bootstrap-expect", fmt.Sprint(r.expect),
		}
	}
	form := r.formWithFaults
	if r.expect == 1 {
		form = r.formByJoining
	}
	if took.formed, err = form(ctx); err != nil {
		return took, fmt.Errorf("form a cluster: %w", err)
	}
	if took.recovered, err = r.loseDisk(ctx); err != nil {
		return took, fmt.Errorf("cluster does not recover after the loss of a disk: %w", err)
	}
	if took.moved, err = r.changeAddresses(ctx); err != nil {
		return took, fmt.Errorf("cluster does not recover after all addresses changed: %w", err)
	}
	return took, nil
}

func (r *round) command(ctx context.Context, i int, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	full := r.network.Hosts[i].Command(r.Program, args...)
	out, err := exec.CommandContext(ctx, full.Path, full.Args[1:]...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("'concord %s' failed on the host of n%d: %w: %s", strings.Join(args, " "), i+1, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// put writes a key through member i. It tries again until the write succeeds.
func (r *round) put(ctx context.Context, i int, key string) error {
	return r.retry(ctx, func() error {
		_, err := r.command(ctx, i, "put", key, "x")
		return err
	})
}

// errTwoClusters means that the members formed two clusters, which must never happen.
var errTwoClusters = errors.New("two clusters were formed")

// countMembers returns the number of members that have stored the cluster ID in their data
// directory. It returns errTwoClusters if the members have stored different cluster IDs.
func (r *round) countMembers() (members int, err error) {
	for i := range r.processes {
		data, err := os.ReadFile(filepath.Join(r.Members[i].DataDir, "member.json"))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		var file struct{ Cluster string }
		if err := errors.Join(err, json.Unmarshal(data, &file)); err != nil {
			return 0, err
		}
		switch {
		case file.Cluster == "" || file.Cluster == "0":
			continue
		case r.clusterID == "":
			r.clusterID = file.Cluster
		case r.clusterID != file.Cluster:
			return 0, fmt.Errorf("%w: n%d belongs to cluster %s, another member to cluster %s", errTwoClusters, i+1, file.Cluster, r.clusterID)
		}
		members++
	}
	return members, nil
}

// formWithFaults starts all members, and meanwhile divides the network and kills members. It
// returns the time from the last fault until all members serve requests.
func (r *round) formWithFaults(ctx context.Context) (time.Duration, error) {
	startAt := make([]time.Duration, r.processes)
	for i := range startAt {
		startAt[i] = time.Duration(r.rng.IntN(3000)) * time.Millisecond
	}
	begin, cuts, kills := time.Now(), 0, 0
	duration := time.Duration(2000+r.rng.IntN(4000)) * time.Millisecond
	for time.Since(begin) < duration {
		for i, m := range r.Members {
			if m.Process == nil && time.Since(begin) >= startAt[i] {
				if err := m.Start(); err != nil {
					return 0, err
				}
			}
		}
		switch i := r.rng.IntN(r.processes); {
		case r.rng.IntN(3) > 0:
			if err := r.network.Attach(i, r.rng.IntN(partitions)); err != nil {
				return 0, err
			}
			cuts++
		case r.Members[i].Process != nil:
			r.Members[i].Kill()
			startAt[i] = time.Since(begin) + time.Duration(r.rng.IntN(1000))*time.Millisecond
			kills++
		}
		if _, err := r.countMembers(); err != nil {
			return 0, err
		}
		if err := cluster.Pause(ctx, time.Duration(r.rng.IntN(300))*time.Millisecond); err != nil {
			return 0, err
		}
	}
	r.faults = fmt.Sprintf("after %d network changes and %d kills in %v", cuts, kills, duration)
	for i, m := range r.Members {
		if err := r.network.Attach(i, 0); err != nil {
			return 0, err
		}
		if m.Process == nil {
			if err := m.Start(); err != nil {
				return 0, err
			}
		}
	}
	end := time.Now()
	err := r.checkAll(ctx, "formed")
	return time.Since(end).Round(time.Millisecond), err
}

// formByJoining forms a cluster by starting its members at random times. It returns the time from
// the start of the last member until all members serve requests.
func (r *round) formByJoining(ctx context.Context) (time.Duration, error) {
	order := r.rng.Perm(r.processes)
	written := make(chan error, 1)
	begin := time.Now()
	r.faults = "start times:"
	for n, i := range order {
		if err := r.Members[i].Start(); err != nil {
			return 0, err
		}
		if n == 0 {
			// Write to the first member while the other members are still starting.
			go func() { written <- r.put(ctx, i, "early") }()
		}
		r.faults += fmt.Sprintf(" n%d %v", i+1, time.Since(begin).Round(time.Millisecond))
		if n < len(order)-1 && r.rng.IntN(3) > 0 {
			if err := cluster.Pause(ctx, time.Duration(r.rng.IntN(6000))*time.Millisecond); err != nil {
				return 0, err
			}
		}
	}
	lastStart := time.Now()
	if err := errors.Join(<-written, r.checkAll(ctx, "formed")); err != nil {
		return 0, err
	}
	took := time.Since(lastStart).Round(time.Millisecond)
	for i := range r.processes {
		if _, err := r.command(ctx, i, "get", "early"); err != nil {
			return took, err
		}
	}
	return took, nil
}

// checkAll waits until all started servers are members of the cluster. It then writes one key
// through each member, and reads all these keys through each member.
func (r *round) checkAll(ctx context.Context, prefix string) error {
	err := r.retry(ctx, func() error {
		members, err := r.countMembers()
		if err == nil && members < r.processes {
			err = fmt.Errorf("only %d of %d processes belong to the cluster", members, r.processes)
		}
		return err
	})
	if err != nil {
		return err
	}
	for i := range r.processes {
		if err := r.put(ctx, i, fmt.Sprintf("%s-%d", prefix, i)); err != nil {
			return err
		}
	}
	for i := range r.processes {
		for j := range r.processes {
			if _, err := r.command(ctx, i, "get", fmt.Sprintf("%s-%d", prefix, j)); err != nil {
				return err
			}
		}
	}
	return nil
}

// loseDisk kills a member, deletes its data, and starts it again. It returns the time until a
// new member has replaced it and the cluster has all its voters.
func (r *round) loseDisk(ctx context.Context) (time.Duration, error) {
	lost, other := r.rng.IntN(r.processes), 0
	if lost == other {
		other = 1
	}
	checkVoters := func() error {
		want := r.allVoters()
		out, err := r.command(ctx, other, "cluster", "status")
		if got, _, _ := strings.Cut(out, "\n"); err == nil && got != want {
			err = fmt.Errorf("the first line of the cluster status is %q, want %q", got, want)
		}
		return err
	}
	if err := r.retry(ctx, checkVoters); err != nil {
		return 0, err
	}
	oldID, err := r.memberID(lost)
	if err != nil {
		return 0, err
	}
	r.Members[lost].Kill()
	if err := os.RemoveAll(r.Members[lost].DataDir); err != nil {
		return 0, err
	}
	if err := cluster.Pause(ctx, time.Duration(r.rng.IntN(2000))*time.Millisecond); err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := r.Members[lost].Start(); err != nil {
		return 0, err
	}
	err = r.retry(ctx, func() error {
		if err := checkVoters(); err != nil {
			return err
		}
		members, err := r.command(ctx, other, "cluster", "members", "-o", "value")
		if err == nil && (strings.Contains(members, oldID) || len(strings.Fields(members)) != r.processes) {
			err = fmt.Errorf("cluster has members %q, want %d members without %s, whose disk was lost", members, r.processes, oldID)
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	took := time.Since(begin).Round(time.Millisecond)
	return took, r.checkAll(ctx, "recovered")
}

// memberID returns the ID of member i in hexadecimal, as client commands print it.
func (r *round) memberID(i int) (string, error) {
	data, err := os.ReadFile(filepath.Join(r.Members[i].DataDir, "member.json"))
	var file struct {
		ID uint64 `json:"id,string"`
	}
	err = errors.Join(err, json.Unmarshal(data, &file))
	return fmt.Sprintf("%x", file.ID), err
}

// allVoters returns the expected first line of 'concord cluster status' after the cluster has
// promoted enough learners to voters.
func (r *round) allVoters() string {
	switch {
	case r.processes < 3:
		return "1 of 1 voters, survives 0 failures"
	case r.expect < 5:
		return "3 of 3 voters, survives 1 failure"
	}
	return "5 of 5 voters, survives 2 failures"
}

// changeAddresses restarts all members with new addresses. It returns the time until a write
// succeeds.
func (r *round) changeAddresses(ctx context.Context) (time.Duration, error) {
	for _, m := range r.Members {
		if r.rng.IntN(2) == 1 {
			m.Kill()
		} else if err := m.Terminate(); err != nil {
			return 0, err
		}
	}
	if err := r.network.SetSubnet(1); err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := r.Launch(); err != nil {
		return 0, err
	}
	if err := r.put(ctx, 0, "moved"); err != nil {
		return 0, err
	}
	took := time.Since(begin).Round(time.Millisecond)
	if _, err := r.command(ctx, 1, "get", "formed-0"); err != nil {
		return took, err
	}
	return took, r.checkAll(ctx, "moved")
}

// retry calls try() until it succeeds. It stops with an error if the members have formed two
// clusters.
func (r *round) retry(ctx context.Context, try func() error) error {
	var twoClusters error
	err := cluster.Retry(ctx, timeout, func(context.Context) error {
		err := try()
		if err != nil {
			_, twoClusters = r.countMembers()
		}
		if twoClusters != nil {
			return nil
		}
		return err
	})
	return errors.Join(err, twoClusters)
}
