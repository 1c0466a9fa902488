//go:build unix

package childprocess

import (
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// A signal for a whole group also reaches new children. A group with an unlisted leader can
// contain other processes, which must not receive the signal.
func TestAsGroups(t *testing.T) {
	start := func(group int) int {
		cmd := exec.Command("sleep", "1000")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		})
		return cmd.Process.Pid
	}
	leader := start(0)
	member := start(leader)
	if got, want := asGroups([]int{leader, member}), []int{-leader}; !slices.Equal(got, want) {
		t.Errorf("targets with the leader = %v; want %v", got, want)
	}
	if got, want := asGroups([]int{member}), []int{member}; !slices.Equal(got, want) {
		t.Errorf("targets without the leader = %v; want %v", got, want)
	}
}

// An orphan has the same parent as the program, so only its own ID tells them apart.
func TestOnlyTheProgramAnnouncesItsEnd(t *testing.T) {
	ends := make(chan int, 1)
	readEnd(strings.NewReader("8 1\nnonsense\n7 3\n7 4\n"), 7, ends)
	if code := <-ends; code != 3 {
		t.Errorf("got the exit code %d, want 3", code)
	}
}
