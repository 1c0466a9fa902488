package doctor

import (
	"cmp"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/kv"
)

// warningRule turns a logged warning into a finding. A rule exists only for a problem that no
// examination measures.
type warningRule struct {
	messages []string
	cause    string // if set, the attribute "cause" must contain this text
	kind     string
	// shown lists the attributes that the finding repeats. They must contain no key or value.
	shown string
	// detailed lists the attributes for [kv.Finding.Detail]. They must contain no secret.
	detailed string
	// lasts is the time from the last warning to the end of the finding. The message
	// endedBy ends it earlier.
	lasts   time.Duration
	endedBy string
	next    string
}

// Values of warningRule.lasts.
const (
	untilRepeated = 75 * time.Second // for a warning that is repeated once per minute
	untilNoticed  = 15 * time.Minute // for a single event
	untilRestart  = math.MaxInt64
)

// panicRule applies to each warning with the attribute "panic", whose value can contain user data.
var panicRule = &warningRule{
	kind: kinds.Panic, shown: "method task", lasts: untilNoticed, next: "report it as a bug, with the stack trace in the log of this member",
}

// unwritableRule causes no finding. It keeps the error for the condition disk_writes.
var unwritableRule = &warningRule{messages: []string{logged.Unwritable}, shown: "error"}

// fullDiskRule does the same for the condition disk_space.
var fullDiskRule = &warningRule{messages: []string{logged.DiskFull}, shown: "error"}

// The first matching rule applies.
var warningRules = []*warningRule{
	fullDiskRule,
	unwritableRule,
	{
		messages: []string{logged.RetentionUnknown},
		kind:     kinds.Backups, shown: "members", lasts: untilRepeated,
		next: "start these members with the current version, or remove those that are gone for good",
	},
	{
		messages: []string{logged.BackupsUnusable}, cause: logged.LostFiles,
		kind: kinds.LostBackups, shown: "cause", lasts: untilNoticed,
		next: "stop what deletes files of the backups, such as a cleanup job or a rule of the bucket; earlier states may not be restorable",
	},
	{
		messages: []string{logged.OldSnapshots, logged.InvalidMessages},
		kind:     kinds.Task, shown: "error", lasts: diagnosis.Linger, next: "remove the cause in the error; the member tries again",
	},
	{
		messages: []string{logged.CallerShed}, cause: logged.TooFewDescriptors,
		kind: kinds.Descriptors, shown: "cause caller remote connections", lasts: untilRepeated,
		next: "restart this caller if it leaks connections or watches; otherwise raise the member's limit of open files (LimitNOFILE)",
	},
	{
		messages: []string{logged.AcceptClient, logged.AcceptPeer},
		kind:     kinds.Descriptors, shown: "err error", lasts: diagnosis.Linger,
	},
	{
		messages: []string{logged.CallerShed},
		kind:     kinds.Refusals, shown: "cause caller remote connections setting", lasts: untilRepeated,
		next: "restart this caller if it leaks connections or watches; otherwise raise the member's limit with this setting",
	},
	{
		messages: []string{logged.ClientMemory, logged.SlowTransfer, logged.IncompleteMessages},
		kind:     kinds.Refusals, shown: "caller remote", lasts: diagnosis.Linger,
		next: "check the clients for large or slow transfers, or give the member more memory",
	},
	{
		messages: []string{logged.CertsInvalid},
		kind:     kinds.Reload, shown: "error", lasts: untilRestart, endedBy: logged.CertsReloaded,
		next: "restore or correct the files before the member restarts",
	},
	{
		messages: []string{logged.HangupInvalid}, // the error can quote a secret setting
		kind:     kinds.Reload, shown: "cause", lasts: untilRestart, endedBy: logged.HangupReloaded,
		next: "correct the file, and send SIGHUP again, before the member restarts",
	},
	{
		messages: []string{logged.RootTokenUnstored, logged.RevocationUnstored,
			logged.RevocationLost, logged.RootTokenRevoked, logged.RootTokenExpired},
		kind: kinds.Settings, lasts: untilNoticed, next: "put a new token into the file, or remove the setting root-token-file",
	},
	{
		messages: []string{logged.LogDeleted, logged.FileDeleted, logged.DataDamaged, logged.IdentityDamaged},
		kind:     kinds.Healed, shown: "file error", lasts: untilNoticed,
		next: "check its disk, and that no other program changes its data directory",
	},
	{
		messages: []string{logged.HistoryShortened},
		kind:     kinds.History, lasts: untilRepeated, next: "free disk space",
	},
	{
		messages: []string{logged.JournalDamaged, logged.JournalUnreadable, logged.JournalUnrepaired,
			logged.JournalUnverified, logged.JournalUnlisted, logged.JournalUnpurged},
		kind: kinds.History, shown: "file error", lasts: untilNoticed, next: "check its disk, and the permissions of its data directory",
	},
	{
		messages: []string{logged.SchemaViolated},
		kind:     kinds.Schema, detailed: "violation user", lasts: untilRepeated, next: "correct the value, or the schema",
	},
	{
		messages: []string{logged.DNSPortInUse},
		kind:     kinds.DNSPort, shown: "address", lasts: untilRestart,
		next: "if it must serve DNS, free the port or set dns-addr, and restart the member",
	},
	{
		messages: []string{logged.DNSFailed},
		kind:     kinds.DNS, shown: "error", lasts: untilRestart, next: "restart the member",
	},
	{
		messages: []string{logged.DNSUnreadable},
		kind:     kinds.DNS, shown: "error", lasts: untilRepeated, next: "remove the cause in the error",
	},
	{
		messages: []string{logged.DNSRate},
		kind:     kinds.DNS, shown: "client rate", lasts: untilRepeated, next: "give this client a caching resolver, or raise dns-rate",
	},
	{
		messages: []string{logged.BrowserLogin},
		kind:     kinds.Issuer, shown: "issuer", detailed: "error", lasts: untilRepeated,
		next: "its log has the error; check the client ID and the secret of the issuer",
	},
	{
		messages: []string{logged.ExportFailed},
		kind:     kinds.Exporter, shown: "error", lasts: untilRepeated,
		next: "check that the collector runs, and that trace-endpoint and trace-protocol, or metrics-endpoint and metrics-protocol, fit it: " +
			"usually grpc for port 4317, http for port 4318, and https:// only with TLS",
	},
	{
		messages: []string{logged.Stranger},
		kind:     kinds.Stranger, shown: "reason address", lasts: untilNoticed,
		next: "if this process should be a member, give it the secret of this cluster",
	},
}

// attribute returns the value of an attribute of a log line.
func attribute(line slog.Record, key string) (value string, found bool) {
	for a := range line.Attrs {
		if a.Key == key {
			return a.Value.String(), true
		}
	}
	return "", false
}

// describeAttributes returns ", KEY: VALUE" for each of the keys that line has.
func describeAttributes(line slog.Record, keys string) (text string) {
	for key := range strings.FieldsSeq(keys) {
		if value, found := attribute(line, key); found {
			text += ", " + key + ": " + value
		}
	}
	return text
}

// ruleOf returns the rule for a warning, or nil.
func ruleOf(line slog.Record) *warningRule {
	if _, panicked := attribute(line, "panic"); panicked {
		return panicRule
	}
	cause, _ := attribute(line, "cause")
	for _, rule := range warningRules {
		if slices.Contains(rule.messages, line.Message) && strings.Contains(cause, rule.cause) {
			return rule
		}
	}
	return nil
}

// warnings keeps the latest warning for each [warningRule]. It is safe for concurrent use.
type warnings struct {
	mu     sync.Mutex
	latest map[warningID]warning
}

type warningID struct {
	rule *warningRule
	cert string // the attribute "cert": the reload of one certificate does not repair another
}

type warning struct {
	text, detail string
	at           time.Time
}

// observe examines a log line. It does no harm to pass a line twice.
func (w *warnings) observe(line slog.Record) {
	cert, _ := attribute(line, "cert")
	if line.Level < slog.LevelWarn {
		w.end(line.Message, cert)
		return
	}
	rule := ruleOf(line)
	if rule == nil {
		return
	}
	text := line.Message + describeAttributes(line, rule.shown)
	detail := strings.TrimPrefix(describeAttributes(line, rule.detailed), ", ")
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.latest == nil {
		w.latest = map[warningID]warning{}
	}
	w.latest[warningID{rule: rule, cert: cert}] = warning{text: text, detail: detail, at: time.Now()}
}

func (w *warnings) last(rule *warningRule) warning {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.latest[warningID{rule: rule}]
}

func (w *warnings) end(message, cert string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.latest, func(id warningID, _ warning) bool {
		return id.cert == cert && id.rule.endedBy == message
	})
}

func (w *warnings) findings(member string) (found []kv.Finding) {
	w.mu.Lock()
	defer w.mu.Unlock()
	inOrderOfRules := func(a, b warningID) int {
		return cmp.Or(slices.Index(warningRules, a.rule)-slices.Index(warningRules, b.rule), cmp.Compare(a.cert, b.cert))
	}
	for _, id := range slices.SortedFunc(maps.Keys(w.latest), inOrderOfRules) {
		rule, last := id.rule, w.latest[id]
		age := time.Since(last.at)
		if age >= rule.lasts {
			continue
		}
		f := kv.NewFinding(rule.kind, member, member+": "+last.text, rule.next)
		f.Member = member
		f.Detail = last.detail
		if rule.lasts == untilNoticed && age > diagnosis.Linger {
			f.Ended = last.at.UnixMilli() // the finding lingers
		}
		found = append(found, f)
	}
	return found
}
