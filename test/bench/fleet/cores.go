package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
)

// quotaPeriod is the period of a cgroup's CPU quota in microseconds. A member that has used its
// quota pauses for the rest of the period, so the default of 100 ms would delay its heartbeats.
const quotaPeriod = 20_000

// cpuGroup is the directory of a cgroup that limits the CPU time of one member.
type cpuGroup string

// newCPUGroup creates a cgroup of version 1 or 2 with a share of one real core.
func newCPUGroup(cores float64) (cpuGroup, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	quota := int(cores * quotaPeriod)
	parent := "/sys/fs/cgroup"
	limits := [][2]string{{"cpu.max", fmt.Sprint(quota, quotaPeriod)}}
	if version1 := regexp.MustCompile(`:cpu(?:,cpuacct)?:(.*)`).FindSubmatch(own); version1 != nil {
		parent = filepath.Join(parent, "cpu", string(version1[1]))
		limits = [][2]string{{"cpu.cfs_period_us", fmt.Sprint(quotaPeriod)}, {"cpu.cfs_quota_us", fmt.Sprint(quota)}}
	}
	dir, err := os.MkdirTemp(parent, "concord-fleet-")
	if err != nil {
		return "", fmt.Errorf("-member-cores needs root: %w", err)
	}
	for _, limit := range limits {
		if err := os.WriteFile(filepath.Join(dir, limit[0]), []byte(limit[1]), 0); err != nil {
			return "", errors.Join(err, os.Remove(dir))
		}
	}
	return cpuGroup(dir), nil
}

// enter makes a command run in the group, with the same process ID.
func (g cpuGroup) enter(cmd *exec.Cmd) {
	cmd.Path = "/bin/sh"
	cmd.Args = slices.Concat([]string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, string(g)}, cmd.Args)
}

// lowerPriority makes a command run with a niceness, and with the same process ID. Real machines
// do not wait for each other's CPU time, so a shortage should slow the members, not the clients.
func lowerPriority(cmd *exec.Cmd, niceness int) {
	cmd.Path = "/bin/sh"
	cmd.Args = slices.Concat([]string{"sh", "-c", `exec nice -n "$0" "$@"`, fmt.Sprint(niceness)}, cmd.Args)
}
