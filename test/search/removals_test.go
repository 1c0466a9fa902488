package search

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

var removalPattern = flag.String("search.removals", "", "regular expression for the removals that TestRemovals runs")

// removal takes the correction of a known fault out of the product. The search must then find that
// fault.
type removal struct {
	name string
	// finding is a regular expression for the failure.
	finding string
	edits   []edit
}

// edit replaces a text that occurs once in a file. In the replacement, REMOVED is a condition that
// is true while its removal runs, and OLD is the replaced text. One program therefore serves all
// removals.
type edit struct{ file, old, replacement string }

// forgetDifference leaves the quarantine of a member to the alarm in the log.
var forgetDifference = edit{"internal/member/writepath/quarantine.go",
	"func (p *Path) DiffersAt(index kv.Index) {", "OLD\nif REMOVED { return }"}

// omitted names a fault that the search for a removal leaves out. With forgetDifference, it shows
// another known fault first.
var omitted = map[string]string{"old-hash-clears-alarm": "old-copies"}

// forced names the fault around which the search for a removal builds each round, because the other
// faults cannot show it.
var forced = map[string]string{"excuse-of-new-entries": "slow-minority"}

var removals = []removal{
	{"old-configuration", "campaigns without the membership changes|two entries are committed", []edit{
		{"internal/replica/core/raft_storage.go", "commit = max(commit, lastChange)", "if !REMOVED { OLD }"},
	}},
	{"early-end-of-removal", "has not regained its shape.*(no leader|removed)", []edit{
		{"internal/replica/members.go", "r.state.Load().Complete < index", "!REMOVED && OLD"},
		{"internal/replica/members.go", "!necessary", "REMOVED || OLD"},
		{"internal/replica/core/writes.go", "w.savedCommit < c.conf.index", "!REMOVED && OLD"},
	}},
	{"forgotten-loss", "again, although it has noticed", []edit{
		{"internal/storage/start/start.go", "case file.LogLost:", "case file.LogLost && !(REMOVED && f.Answer == MayBeNeeded):"},
	}},
	{"empty-log", "again, although its log was deleted|but its log ends at entry 0", []edit{
		{"internal/storage/start/start.go", "file.ClusterID != 0 && !f.HasLog", "!REMOVED && OLD"},
	}},
	{"snapshot-over-conflict", "reports a loss that has not happened|two entries are committed", []edit{
		{"internal/replica/choice.go", "term == m.Term", "OLD || REMOVED"},
	}},
	{"serving-after-lost-writes", "still serves writes", []edit{
		{"internal/member/writepath/quarantine.go", "p.replica.Status().LostIndex != 0", "!REMOVED && OLD"},
		{"internal/member/leader/consistency/consistency.go", "len(ahead) == 0", "REMOVED || OLD"},
		forgetDifference,
	}},
	{"shortened-log", "ended without a cause: log has lost|not linearizable", []edit{
		{"internal/storage/wal/end.go", "func (f *recovery) checkEnd(record *endRecord) error {", "OLD\nif REMOVED { return nil }"},
		{"internal/member/open_state.go", "func (n *Node) checkJournal() error {", "OLD\nif REMOVED { return nil }"},
	}},
	{"recovery-without-snapshot", "but its preview has shown", []edit{
		{"internal/backup/recover.go", "data := stored{", `for _, meta := range snaps.List() {
			if REMOVED && meta.Index > r.log.LastIndex() { _ = snaps.Remove(meta.Index) }
		}
		OLD`},
	}},
	{"old-hash-clears-alarm", "serves again, although its data still differs", []edit{
		{"internal/member/leader/consistency/consistency.go", "known && matched >= from", "REMOVED || OLD"},
		forgetDifference,
	}},
	{"repeated-probes", "has sent the entries after index", []edit{
		{"internal/replica/core/append.go", "last.term == m.GetTerm()", "!REMOVED && OLD"},
	}},
	{"deleted-claim", "has two holders", []edit{
		{"coord/lock.go", "func deleteIf(own kv.Compare) kv.Txn {", `OLD
			if REMOVED { return kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: own.Key}}} }`},
	}},
	{"write-after-final-error", "despite its final error", []edit{
		{"client/call.go", "unknown == nil || again == harmless", "OLD || REMOVED && errors.Is(err, kv.ErrKeyNotFound)"},
	}},
	{"full-table-of-streams", "cannot write after|has not regained its shape|have not resumed", []edit{
		{"internal/replica/core/forwarded.go", "c.state.Renewed = max(c.now, 1)", "if REMOVED { return nil }\nOLD"},
	}},
	{"excuse-of-new-entries", "keeps the leadership without a commit", []edit{
		{"internal/replica/core/health.go", "pr.Match < nextCommit", "(REMOVED || OLD)"},
		{"internal/replica/core/leadership.go", "hasCommitted || isIdle", "OLD || REMOVED && len(c.writes.pending) > 0"},
	}},
	{"stale-transaction", "lacks the acknowledged write", []edit{
		{"internal/member/read.go", "func txnLevel(t *kv.Txn) kv.ReadLevel {", "OLD\nif REMOVED { return kv.Eventual }"},
	}},
	{"lease-after-transfer", "lacks the acknowledged write|not linearizable", []edit{
		{"internal/replica/core/election.go", "c.lease.ended = true", "if !REMOVED { OLD }"},
	}},
	{"expiry-after-renewal", "but has expired within|has two holders", []edit{
		{"internal/state/machine/leases.go", "unchanged && l.Deadline <= m.applied.time", "OLD || REMOVED && ok"},
	}},
}

// variable returns the name of the environment variable that activates r.
func (r removal) variable() string { return "CONCORD_REMOVAL_" + strings.ReplaceAll(r.name, "-", "_") }

var packageClause = regexp.MustCompile(`(?m)^package \w+$`)

// editedFiles returns the new contents by path.
func editedFiles(t *testing.T) map[string]string {
	files := map[string]string{}
	for _, r := range removals {
		condition := fmt.Sprintf(`(removalOS.Getenv(%q) != "")`, r.variable())
		for _, e := range r.edits {
			path, err := filepath.Abs(filepath.Join("..", "..", e.file))
			if err != nil {
				t.Fatal(err)
			}
			if files[path] == "" {
				source, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				files[path] = packageClause.ReplaceAllString(string(source), `$0; import removalOS "os"`)
			}
			if n := strings.Count(files[path], e.old); n != 1 {
				t.Errorf("removal %s: %s contains %q %d times, want once; adapt the removal to the new code", r.name, e.file, e.old, n)
			}
			replacement := strings.NewReplacer("REMOVED", condition, "OLD", e.old).Replace(e.replacement)
			files[path] = strings.Replace(files[path], e.old, replacement, 1)
		}
	}
	return files
}

// buildWithOverlay returns the path of this test program with the edited files.
func buildWithOverlay(t *testing.T, files map[string]string) string {
	dir, replace := t.TempDir(), map[string]string{}
	write := func(name string, data []byte) string {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	for path, source := range files {
		replace[path] = write(fmt.Sprintf("%d.go", len(replace)), []byte(source))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "search.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-tags=smallbounds",
		"-overlay", write("overlay.json", overlay), "-o", program)
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return program
}

// TestRemovals is the program behind 'make campaign SUITE=search-removals'. The file has a build
// tag, so that a rename in the product does not fail the quick tests.
// Without -search.removals, this test checks only that each removal fits the code.
func TestRemovals(t *testing.T) {
	need.Long(t)
	files := editedFiles(t)
	if t.Failed() || *removalPattern == "" {
		return
	}
	selected, err := regexp.Compile(*removalPattern)
	if err != nil {
		t.Fatal(err)
	}
	matching := slices.DeleteFunc(slices.Clone(removals), func(r removal) bool { return !selected.MatchString(r.name) })
	if len(matching) == 0 {
		t.Fatalf("no removal matches %q", *removalPattern)
	}
	program := buildWithOverlay(t, files)
	for _, r := range matching {
		r.search(t, program)
	}
}

func (r removal) search(t *testing.T, program string) {
	evidence, err := os.MkdirTemp("", "concord-search-"+r.name+"-")
	if err != nil {
		t.Fatal(err)
	}
	search := exec.CommandContext(t.Context(), program, "-test.run=^TestSearch$", "-test.timeout=0",
		fmt.Sprint("-search.start=", *start), fmt.Sprint("-search.seeds=", *seeds), fmt.Sprint("-search.time=", *timeLimit),
		"-search.with="+*with+","+forced[r.name], "-search.without="+*without+","+omitted[r.name])
	search.Env = append(os.Environ(), r.variable()+"=1", "TMPDIR="+evidence)
	output, err := search.CombinedOutput()
	scenarios := strings.Count(string(output), " runs in ")
	switch {
	case err == nil:
		t.Errorf("%s: not found in %d scenarios", r.name, scenarios)
	case !regexp.MustCompile(r.finding).Match(output):
		t.Errorf("%s: another failure in scenario %d:\n%s", r.name, scenarios, output)
		return // keep the evidence
	default:
		fmt.Printf("%-28s found in scenario %d\n", r.name, scenarios)
	}
	if err := os.RemoveAll(evidence); err != nil {
		t.Error(err)
	}
}
