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
)

// Output is what the Go runtime, a shell or systemd has printed after the last log record of a
// member. It is the only evidence if the program crashes early, or cannot be executed.
type Output struct {
	Member string
	Source string // a path, or "the journal"
	Text   string // can contain values
}

// logLocation says where the standard error of a member has gone.
type logLocation struct {
	Member string `json:"member"`
	File   string `json:"file,omitempty"`
}

const locationName = "log-location.json"

func saveLogLocation(member string) {
	path := ownPath(locationName)
	location := logLocation{Member: member}
	if info, err := os.Stderr.Stat(); err == nil && info.Mode().IsRegular() {
		location.File, _ = os.Readlink("/proc/self/fd/2") // only on Linux
	}
	if location.File != "" || isService() {
		_ = write(path, location)
	} else if read[logLocation](path).Member == member {
		_ = os.Remove(path)
	}
}

// serviceOutput returns the output of the service, provided that isWanted accepts the name of its
// member. Text is empty if there is none.
func serviceOutput(ctx context.Context, isWanted func(member string) bool) Output {
	// The user of the service must not choose a file that root reads, so only the name counts.
	service := within(fileTimeout, func() logLocation { return read[logLocation](filepath.Join(serviceDir, locationName)) })
	if service.Member == "" || !isWanted(service.Member) {
		return Output{}
	}
	return Output{Member: service.Member, Source: "the journal", Text: lastMessages(endOfJournal(ctx))}
}

// LastOutput is like serviceOutput, but falls back to the log file of this user's last member.
// Other programs can have written to that file.
func LastOutput(ctx context.Context, isWanted func(member string) bool) Output {
	if o := serviceOutput(ctx, isWanted); o.Text != "" {
		return o
	}
	own := within(fileTimeout, func() logLocation { return read[logLocation](ownPath(locationName)) })
	if own.Member == "" || !isWanted(own.Member) {
		return Output{}
	}
	log := within(fileTimeout, func() string { return endOfFile(own.File) })
	return Output{Member: own.Member, Source: own.File, Text: lastMessages(log)}
}

// A crash prints its cause before the stacks. These limits suffice for about 1,000 goroutines.
const (
	maxJournalLines = 20_000
	maxFileBytes    = 2 << 20
)

func endOfJournal(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	// With --since, journalctl would return the oldest lines unless it reads backwards.
	out, _ := exec.CommandContext(ctx, "journalctl", "--unit=concord.service", "--output=cat", "--quiet", "--reverse",
		fmt.Sprintf("--since=-%.0fs", MaxAge.Seconds()), fmt.Sprintf("--lines=%d", maxJournalLines)).Output()
	lines := strings.Split(string(out), "\n")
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
	// routine matches what systemd prints at each start and stop.
	routine = anyOf(`^((Start|Stopp|Reload)(ed|ing)|Failed to start) `, `: (Scheduled restart job|Consumed |Deactivated successfully)`)
)

// lastMessages returns the last different lines after the last sign of life in a log.
func lastMessages(log string) string {
	const maxMessages = 5
	var messages []string
	for _, line := range slices.Backward(strings.Split(log, "\n")) {
		if signOfLife.MatchString(line) || len(messages) == maxMessages {
			break
		}
		message := fmt.Sprintf("%.200s", strings.TrimSpace(line))
		isNoise := message == "" || stackTrace.MatchString(line) || routine.MatchString(line)
		if !isNoise && !slices.Contains(messages, message) {
			messages = append(messages, message)
		}
	}
	slices.Reverse(messages)
	return strings.Join(messages, " | ")
}
