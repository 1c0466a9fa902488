package startnote

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/sys/resources"
)

// Evidence is what a machine knows about a member that could not report its own fault.
type Evidence struct {
	Member   string
	State    string   // of the service or the log file
	Next     string   // the step that State calls for, or ""
	Commands []string // for Next
	Details  []string // can contain values
}

// addOutput adds what the Go runtime, a shell or systemd has printed.
func (e *Evidence) addOutput(source, text string) {
	if text != "" {
		e.Details = append(e.Details, fmt.Sprintf("the log of %s in %s ends with: %s", e.Member, source, text))
	}
}

// logLocation says where the standard error of a member has gone.
type logLocation struct {
	Member string `json:"member"`
	File   string `json:"file,omitempty"`
	// CPUSeconds is the limit of the process. The kernel enforces it without a message.
	CPUSeconds int64 `json:"cpu_seconds,omitempty"`
}

const locationName = "log-location.json"

func saveLogLocation(member string) {
	path := ownPath(locationName)
	location := logLocation{Member: member, CPUSeconds: resources.CPUSeconds(os.DirFS("/"))}
	if info, err := os.Stderr.Stat(); err == nil && info.Mode().IsRegular() {
		location.File, _ = os.Readlink("/proc/self/fd/2") // only on Linux
	}
	if location.File != "" || location.CPUSeconds > 0 || isService() {
		_ = write(path, location)
	} else if read[logLocation](path).Member == member {
		_ = os.Remove(path)
	}
}

// Examine returns the evidence about the member of the service, or else about this user's last
// member, provided that isWanted accepts its name.
func Examine(ctx context.Context, isWanted func(member string) bool) Evidence {
	// The user of the service must not choose a file that root reads, so only the name counts.
	service := within(fileTimeout, func() logLocation { return read[logLocation](filepath.Join(serviceDir, locationName)) })
	if service.Member != "" && isWanted(service.Member) {
		return examineService(ctx, service.Member)
	}
	own := within(fileTimeout, func() logLocation { return read[logLocation](ownPath(locationName)) })
	if own.Member == "" || !isWanted(own.Member) {
		return Evidence{}
	}
	return within(fileTimeout, own.examine)
}

func examineService(ctx context.Context, member string) Evidence {
	e, u := Evidence{Member: member}, showUnits(ctx, serviceName)[0]
	if u["Id"] != "" {
		e.State, e.Next, e.Commands = u.explain(ctx)
	}
	e.addOutput("the journal", lastMessages(endOfJournal(ctx)))
	if files := strings.Join(u.overrides(), "; "); files != "" {
		e.Details = append(e.Details, files+" (a change needs 'sudo systemctl daemon-reload' and a restart)")
	}
	if u.isWaiting() {
		e.Details = append(e.Details, "its status is: "+u["StatusText"])
	}
	return e
}

func (l logLocation) examine() Evidence {
	e := Evidence{Member: l.Member}
	if _, err := os.Stat(filepath.Dir(l.File)); err != nil {
		e.State = fmt.Sprintf("the directory of the last log of %s is unusable: %v", l.Member, err)
		e.Next = "if " + l.Member + " still logs there, restore this directory, and repeat the start"
	} else if _, err := os.Stat(l.File); err != nil && l.File != "" {
		e.State = fmt.Sprintf("the last log of %s is unusable: %v", l.Member, err)
	}
	e.addOutput(l.File, lastMessages(endOfFile(l.File)))
	if l.CPUSeconds > 0 {
		e.Details = append(e.Details, fmt.Sprintf("its last process had a limit of %ds of CPU time (ulimit -t)", l.CPUSeconds))
	}
	return e
}

// A crash prints its cause before the stacks. These limits suffice for about 1,000 goroutines.
const (
	maxJournalLines = 20_000
	maxFileBytes    = 2 << 20
)

func outputOf(ctx context.Context, program string, args ...string) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	out, _ := exec.CommandContext(ctx, program, args...).Output()
	return string(out)
}

func endOfJournal(ctx context.Context) string {
	// With --since, journalctl would return the oldest lines unless it reads backwards.
	out := outputOf(ctx, "journalctl", "--unit="+serviceName, "--output=cat", "--quiet", "--reverse",
		fmt.Sprintf("--since=-%.0fs", MaxAge.Seconds()), fmt.Sprintf("--lines=%d", maxJournalLines))
	lines := strings.Split(out, "\n")
	slices.Reverse(lines)
	return strings.Join(lines, "\n")
}

func endOfFile(path string) string {
	f, info, err := openRegular(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	if time.Since(info.ModTime()) > MaxAge {
		return ""
	}
	offset := max(0, info.Size()-maxFileBytes)
	data, _ := io.ReadAll(io.NewSectionReader(f, offset, maxFileBytes))
	text := string(data)
	if offset > 0 {
		_, text, _ = strings.Cut(text, "\n") // the first line is incomplete
	}
	return text
}

func anyOf(patterns ...string) *regexp.Regexp { return regexp.MustCompile(strings.Join(patterns, "|")) }

var (
	// signOfLife matches what a running member prints. That includes the tokens of a new cluster.
	signOfLife = anyOf(`^time=`, `^\{"`, `^member \S+ serves clients at `, `^The member runs until `, `sk_concord`)
	// stackTrace also matches the registers that the Go runtime prints after a signal.
	stackTrace = anyOf(`^\t`, `^\S+\(.*\)$`, `^(goroutine \d|created by |runtime stack:|PC=|\.\.\.|-----)`, `^\w+ +0x[0-9a-f]+$`)
	// memoryDump matches what the Go runtime prints for a stack that it cannot follow, as in C.
	memoryDump = anyOf(`^runtime: g \d.*: unknown pc `, `^stack: frame=`, `^[0-9a-f]{8,16}: `, `^ +(\^ |\d \d \d \d )`)
	// routine matches what systemd prints at each start and stop.
	routine = anyOf(`^((Start|Stopp|Reload)(ed|ing)|Failed to start) `,
		`: (Scheduled restart job|Got notification message|Consumed |Deactivated successfully)`)
)

// lastMessages returns the last different lines after the last sign of life in a log. Lines of
// systemd count from the start of that process, because a member still logs while systemd stops it.
func lastMessages(log string) string {
	const maxMessages = 5
	var messages []string
	wasAlive := false
	for _, line := range slices.Backward(strings.Split(log, "\n")) {
		wasAlive = wasAlive || signOfLife.MatchString(line)
		isItsStart := wasAlive && strings.HasPrefix(line, "Starting ")
		if isItsStart || len(messages) == maxMessages {
			break
		}
		if isOutdated := wasAlive && !strings.HasPrefix(line, serviceName+": "); isOutdated || signOfLife.MatchString(line) {
			continue
		}
		message := fmt.Sprintf("%.200s", strings.TrimSpace(line))
		isNoise := message == "" || stackTrace.MatchString(line) || memoryDump.MatchString(line) || routine.MatchString(line)
		if !isNoise && !slices.Contains(messages, message) {
			messages = append(messages, message)
		}
	}
	slices.Reverse(messages)
	return strings.Join(messages, " | ")
}
