// Package pod contains the commands for the pods of the Helm chart. Only 'concord pod keys' uses
// the Kubernetes API.
//
// Each restore or recovery creates a new cluster, called a generation. A generation has its own
// cluster name and data directories, so old members cannot connect and old data is kept. Each pod
// asks the other pods for their generation, and joins the newest one.
package pod

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
)

// The paths and ports of the chart.
const (
	volume         = "/var/lib/concord"
	keysDir        = "/etc/concord/keys"
	tlsDir         = "/etc/concord/tls"
	clientPort     = "2379"
	peerPort       = "2380"
	probePort      = "2381"
	generationPort = "2382"
)

// These files are in the pod's data volume. The process that supervises the member locks runLock
// while the member runs. Other commands lock pauseLock to ask that process to stop the member.
const (
	generationFile = volume + "/generation"
	keysFile       = volume + "/keys-version"
	pauseLock      = volume + "/pause.lock"
	runLock        = volume + "/run.lock"
)

// NewPodCommand returns the command 'concord pod'.
func NewPodCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("pod", "Operate a cluster of the Helm chart", "Run these commands in a member's pod, with 'kubectl exec'.",
		newRestoreCommand(std), newRecoverCommand(std), newShrinkCommand(std), newPruneCommand(std), newRunCommand(std), newKeysCommand(std))
}

// pod describes the pod of this process.
type pod struct {
	name, set string
	number    int
	domain    string // of the headless service
}

func findPod() (p pod, err error) {
	p.name = os.Getenv("POD_NAME")
	p.set, p.number = splitName(p.name)
	if p.number < 0 {
		return p, usererr.Usage(errors.New("this is no pod of the Helm chart"), "Run the command with 'kubectl exec'.")
	}
	p.domain = p.set + "-headless." + os.Getenv("POD_NAMESPACE") + ".svc"
	return p, nil
}

// splitName splits a pod name into its StatefulSet and its number: "concord-2" gives "concord"
// and 2. A name of another form gives "" and -1.
func splitName(name string) (set string, number int) {
	i := strings.LastIndexByte(name, '-')
	number, err := strconv.Atoi(name[i+1:])
	if err != nil || i < 0 {
		return "", -1
	}
	return name[:i], number
}

// readNumber returns 0 for a missing file.
func readNumber(path string) (int64, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	n, invalid := strconv.ParseInt(strings.TrimSpace(string(data)), 10, 64)
	if err = cmp.Or(err, invalid); err != nil {
		return 0, fmt.Errorf("read %s: %w", path, err)
	}
	return n, nil
}

func writeNumber(path string, n int64) error {
	return atomicfile.ReplaceSecret(path, fmt.Appendln(nil, n))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// suffix returns the text that is appended to the cluster name and to the data directory after a
// restore or recovery. The parameter generation is the number that identifies this restore or
// recovery.
func suffix(generation int64) string {
	if generation == 0 {
		return ""
	}
	return fmt.Sprint("-", generation)
}

func dataDir(generation int64) string { return volume + "/data" + suffix(generation) }
