package cmdutil

import (
	"cmp"
	"crypto/rand"
	"errors"
	"os"
	"os/exec"
	"strings"

	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

// StartID identifies one start of a task, which is a program or a job that a command can start
// several times. Nested commands inherit it. Its form is RANDOM:TASK, or "" outside of a task.
type StartID string

// NewStartID returns the ID for another start of a task.
func NewStartID(task string) StartID { return StartID(rand.Text() + ":" + task) }

// InheritedStartID returns the start to which this process belongs.
func InheritedStartID() StartID { return StartID(os.Getenv(envvar.StartID)) }

// Variable returns the entry for the environment of the program.
func (id StartID) Variable() string { return envvar.StartID + "=" + string(id) }

// Repeats reports whether id and earlier are different starts of the same task.
func (id StartID) Repeats(earlier StartID) bool {
	return id != earlier && id.task() != "" && id.task() == earlier.task()
}

func (id StartID) task() string {
	_, task, _ := strings.Cut(string(id), ":")
	return task
}

// Restarts decides whether a command may start its program again. The zero value is valid.
type Restarts struct {
	input *childprocess.InputMonitor // nil before the first start
	last  StartID
}

// Prepare must precede each start. The environment and the input of cmd must be set.
func (r *Restarts) Prepare(cmd *exec.Cmd) {
	if r.input == nil {
		r.input = childprocess.MonitorInput(cmd.Stdin)
		r.last = cmp.Or(InheritedStartID(), NewStartID(rand.Text()))
	} else {
		r.last = NewStartID(r.last.task())
	}
	cmd.Env = append(cmd.Env, r.last.Variable())
}

// Check returns the reason why the program must not start again, or nil.
func (r *Restarts) Check() error {
	switch {
	case r.input == nil:
		return nil
	case os.Getenv(envvar.OncePer) != "":
		return errors.New("it cannot be restarted, because 'concord lock --once-per' permits only one start")
	case r.input.Used(): // the next process would take the rest for the whole, and report success
		return errors.New("it cannot be restarted, because its standard input " +
			"cannot be read again (if it needs none, add < " + os.DevNull + ")")
	}
	return nil
}

// Close releases the resources of r.
func (r *Restarts) Close() {
	if r.input != nil {
		r.input.Close()
	}
}
