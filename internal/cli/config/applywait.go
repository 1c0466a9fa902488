package config

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile/apply"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/report"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// rollout waits until the applications have accepted or rejected a change of their configuration.
// It implements the flags --wait and --undo-if. A nil rollout does not wait.
type rollout struct {
	env    *cmdutil.Env
	client *client.Client
	*applyOptions
	// readers lists the applications that read the configuration. It is fetched just before the
	// change is written, and updated afterwards. An application that disappears stays in the list,
	// because the change may have made it exit.
	readers []seenReader
	// unproven is true if an application named in --undo-if has not accepted the old configuration.
	// An undo might then restore a configuration that does not work.
	unproven bool
	// lastApplied is [apply.Plan.LastApplied] from before the change.
	lastApplied kv.Revision
}

const pollReaders = 250 * time.Millisecond

type seenReader struct {
	kv.ConfigReader
	gone bool
	// takesTurns is true once the reader was seen waiting for its turn.
	takesTurns bool
	// isNew is true if the reader has appeared later than the first ones.
	isNew bool
}

// update records the newest report of the reader.
func (r *seenReader) update(current *kv.ConfigReader) {
	r.takesTurns = r.takesTurns || report.IsWaiting(current)
	r.ConfigReader = *current
	r.gone = current.Ended
}

func (r *seenReader) label() string {
	name := strings.TrimSuffix(r.Name+"@"+r.Caller, "@")
	return fmt.Sprintf("%s (%s)", name, r.Instance)
}

// newestOf returns the newest revision among the keys in versions that r reads, or 0.
func (r *seenReader) newestOf(versions map[string]kv.Revision) (newest int64) {
	for key, revision := range versions { // the order has no effect
		if r.Reads(key) {
			newest = max(newest, int64(revision))
		}
	}
	return newest
}

// isRefusal reports whether r stands for programs whose reports the cluster has refused. The field
// Instance then has the cause.
func (r seenReader) isRefusal() bool { return strings.HasPrefix(r.ID, wiring.RefusalID) }

const refusalHint = "'concord readers PREFIX' shows the caller and the cause. Correct it, and repeat the command after 20 seconds."

// newRollout looks up the applications that read the configuration. It fails if --undo-if is set
// but matches none of them.
func newRollout(ctx context.Context, env *cmdutil.Env, c *client.Client, o *applyOptions) (*rollout, error) {
	r := &rollout{env: env, client: c, applyOptions: o}
	if err := r.refresh(ctx); err != nil {
		return nil, fmt.Errorf("list the readers for --wait: %w; nothing was written", err)
	}
	if len(o.undoIf) > 0 && !slices.ContainsFunc(r.readers, r.selects) {
		if slices.ContainsFunc(r.readers, seenReader.isRefusal) {
			err := errors.New("no reader matches --undo-if, but the cluster has refused some reports; nothing was written")
			return nil, usererr.WithHint(err, refusalHint)
		}
		return nil, usererr.WithHint(errors.New("no reader matches --undo-if; nothing was written"),
			"'concord readers PREFIX' lists them. If the programs are down and this change repairs them, omit --undo-if.")
	}
	return r, nil
}

// startRollout finds the applications that must accept the new configuration. Call it before
// writing that configuration. It returns nil without --wait.
func startRollout(ctx context.Context, env *cmdutil.Env, c *client.Client, o *applyOptions, p *apply.Plan) (*rollout, error) {
	if o.wait == 0 {
		return nil, nil
	}
	r, err := newRollout(ctx, env, c, o)
	if err != nil {
		return nil, err
	}
	r.lastApplied = p.LastApplied()
	if len(p.Changes) == 0 {
		if err := p.LoadDeletions(ctx, c); err != nil {
			return nil, fmt.Errorf("read the keys that the last change has deleted: %w", err)
		}
	}
	limited, cancel := context.WithTimeout(ctx, r.wait)
	defer cancel()
	// Wait until the applications have accepted or rejected the current configuration. It is what
	// --undo-if would restore if our change fails.
	behind := func(reader seenReader) bool {
		mayJudge := !reader.gone && !r.isHeldUp(reader)
		hasToJudge := report.OwesVerdict(&reader.ConfigReader) || p.AwaitsJudgement(&reader.ConfigReader)
		return len(p.Changes) > 0 && mayJudge && r.selects(reader) && hasToJudge
	}
	if slices.ContainsFunc(r.readers, behind) {
		fmt.Fprintln(env.Err, "waiting until the readers have judged the previous change, which an undo would restore")
	}
	for slices.ContainsFunc(r.readers, behind) && retry.Sleep(limited, pollReaders) {
		_ = r.refresh(limited) // await reports a lasting error
	}
	r.readers = slices.DeleteFunc(r.readers, func(reader seenReader) bool { return reader.gone })
	r.unproven = slices.ContainsFunc(r.readers, func(s seenReader) bool { return behind(s) || r.selects(s) && s.Rejected != 0 })
	// Pause briefly if the applications have not accepted the current configuration. The client
	// that wrote it may be about to undo it, and our write would make that undo fail.
	if r.unproven {
		retry.Sleep(ctx, 8*pollReaders)
	}
	if err := p.StillCurrent(ctx, c, 0); err != nil {
		return nil, fmt.Errorf("%w, for example with an undo; nothing was written", err)
	}
	return r, nil
}

// isHeldUp reports whether the reader waits for a turn that an instance of its program may keep
// after a rejection.
func (r *rollout) isHeldUp(reader seenReader) bool {
	rejects := func(other seenReader) bool { return !other.gone && other.Name == reader.Name && other.Rejected != 0 }
	return report.IsWaiting(&reader.ConfigReader) && slices.ContainsFunc(r.readers, rejects)
}

func (r *rollout) selects(reader seenReader) bool {
	if reader.isRefusal() {
		return false
	}
	matches := func(pattern, text string) bool {
		ok, _ := path.Match(strings.ReplaceAll(pattern, "/", "\x00"), strings.ReplaceAll(text, "/", "\x00")) // * also matches a slash
		return ok
	}
	return slices.ContainsFunc(r.undoIf, func(pattern string) bool {
		name, caller, verified := strings.Cut(pattern, "@")
		return matches(name, reader.Name) && (!verified || matches(caller, reader.Caller))
	})
}

func (r *rollout) refresh(ctx context.Context) error {
	current, err := r.client.Readers(ctx, r.prefix)
	if err != nil {
		return err
	}
	index := map[[2]string]int{}
	for i, old := range r.readers {
		r.readers[i].gone, index[[2]string{old.Caller, old.ID}] = true, i
	}
	for _, reader := range current {
		i, seen := index[[2]string{reader.Caller, reader.ID}]
		if !seen {
			i = len(r.readers)
			r.readers = append(r.readers, seenReader{isNew: len(index) > 0})
		}
		r.readers[i].update(&reader)
	}
	return nil
}

// verdicts summarizes which programs have accepted a configuration change, have rejected it, or
// have not responded yet.
type verdicts struct {
	accepted int
	// pending counts the programs whose verdict is still expected.
	pending int
	// waiting counts the instances that wait for their turn. They have no line in problems.
	waiting  int
	problems []string
	undo     bool
	// unsettled contains the programs that have rejected the change, or have yet to accept it.
	unsettled []seenReader
	// mayUndo is true if a pending program would cause an undo by rejecting the change.
	mayUndo bool
	// refusals describes refused reports, whose programs may have rejected the change.
	refusals []string
	// The set "used" contains the configuration keys whose values at least one application runs
	// with. The set "overridden" contains the keys that at least one application overrides.
	used, overridden map[string]bool
	// untested lists the changed keys whose new value no application has used, because other keys
	// override them. The list is sorted.
	untested []string
}

// addRunning records, for each configuration key in versions, whether a running application uses
// the key's value or overrides it.
func (v *verdicts) addRunning(reader *seenReader, versions map[string]kv.Revision) {
	overridden := report.Overridden(&reader.ConfigReader)
	usesAny := false
	for key := range versions { // the order has no effect
		switch {
		case !reader.Reads(key):
		case overridden[key]:
			v.overridden[key] = true
		default:
			v.used[key] = true
			usesAny = true
		}
	}
	// An application counts as having accepted the configuration only if it uses at least one of
	// the values instead of overriding it.
	if usesAny {
		v.accepted++
	}
}

// final reports whether 'concord apply' can stop waiting for the applications to accept or reject
// the new configuration.
func (v *verdicts) final() bool {
	hasVerdict := v.accepted+len(v.problems)+len(v.untested) > 0
	decided := v.pending == 0 && hasVerdict
	onlyFailureRemains := len(v.refusals) > 0 && !v.mayUndo
	return decided || v.undo || onlyFailureRemains
}

// progress says how many programs have accepted the change, and how many wait for their turn.
func (v *verdicts) progress() string {
	text := fmt.Sprintf("%d of %s accepted it", v.accepted, output.Count(v.accepted+v.waiting+len(v.problems), "reader"))
	switch v.waiting {
	case 0:
		return text
	case 1:
		return text + ", and 1 waits for its turn"
	}
	return fmt.Sprintf("%s, and %d wait for their turn", text, v.waiting)
}

// judgePlan determines which applications have accepted or rejected a configuration change.
func (r *rollout) judgePlan(p *apply.Plan, written kv.Revision) verdicts {
	changed, unchanged := p.Versions(written)
	// If the plan changes no key, check whether the applications have accepted the existing values.
	if len(changed) == 0 {
		return r.judge(unchanged, written) // a default that is always overridden must not fail each run of a pipeline
	}
	// Only applications that read a changed key can tell whether the change works.
	v := r.judge(changed, written)
	v.untested = slices.DeleteFunc(slices.Sorted(maps.Keys(v.overridden)), func(key string) bool { return v.used[key] })
	return v
}

// overrideNotes returns a note for each application that overrides some of the keys in p. An
// application can read several prefixes, and keys under a later prefix override those under an
// earlier one.
func (r *rollout) overrideNotes(p *apply.Plan, written kv.Revision) (notes []string) {
	changed, unchanged := p.Versions(written)
	isForeign := func(key string) bool { return changed[key] == 0 && unchanged[key] == 0 }
	for _, reader := range r.readers {
		keys := slices.Sorted(maps.Keys(report.Overridden(&reader.ConfigReader)))
		keys = slices.DeleteFunc(keys, isForeign)
		if len(keys) > 0 {
			notes = append(notes, fmt.Sprintf("note: %s overrides %s with a later --prefix", quote.OneLine(reader.label()), someOf(keys)))
		}
	}
	return notes
}

func (r *rollout) judge(versions map[string]kv.Revision, written kv.Revision) verdicts {
	v := verdicts{used: map[string]bool{}, overridden: map[string]bool{}}
	rejecting := map[string]bool{} // by the name of the program
	for _, reader := range r.readers {
		needed := reader.newestOf(versions)
		if needed != 0 && reader.Rejected >= needed {
			rejecting[reader.Name] = true
		}
	}
	for _, reader := range r.readers {
		needed := reader.newestOf(versions)
		problem := "has not accepted the change"
		canUndo := needed == int64(written) && r.selects(reader)
		// The last change may have deleted keys that are missing from versions. A reader that has
		// accepted that change can only owe the verdict on a later one.
		mayOweDeletion := written == 0 && reader.Revision < int64(r.lastApplied) && report.OwesVerdict(&reader.ConfigReader)
		isBehind := reader.Revision < needed || mayOweDeletion
		switch {
		case needed == 0:
			continue
		case reader.isRefusal():
			v.refusals = append(v.refusals, quote.OneLine(reader.label()))
			continue
		case reader.Rejected >= needed:
			// Rejected can be a later write to other keys, which the user must not undo.
			problem = "has rejected the stored values: " + reader.Reason
			if needed == int64(written) {
				problem = fmt.Sprintf("has rejected revision %d: %s", written, reader.Reason)
			}
			v.undo = v.undo || canUndo
		// The application has accepted the change. Rejected must be 0: if the application has
		// rejected a revision below reader.Revision, then reader.Revision is left over from a
		// previous cluster.
		case !isBehind && reader.Rejected == 0:
			v.addRunning(&reader, versions)
			continue
		case reader.Ended: // the program has exited because it rejected an earlier change
			continue
		case reader.gone && r.hasSuccessor(reader, needed):
			continue
		case !reader.gone && report.IsWaiting(&reader.ConfigReader):
			v.waiting++
			v.unsettled = append(v.unsettled, reader)
			// After a rejection, the turn does not come. But a rejection that --undo-if does not
			// select can stem from a program with another lock, and must not prevent the undo.
			if canUndo || !rejecting[reader.Name] {
				v.pending++
				v.mayUndo = v.mayUndo || canUndo
			}
			continue
		case reader.gone: // the reader may still run, because its report also expires during an outage
			problem = "has ended or is disconnected, and has not accepted the change"
			fallthrough
		default:
			v.pending++
			v.mayUndo = v.mayUndo || canUndo
		}
		v.unsettled = append(v.unsettled, reader)
		v.problems = append(v.problems, quote.OneLine(reader.label()+" "+problem))
	}
	return v
}

// hasSuccessor reports whether an application that has disappeared is running again on the same
// host. Its configuration must be at least as new as the given revision. One process can replace
// several reports, because each start in a crash loop leaves one.
func (r *rollout) hasSuccessor(gone seenReader, revision int64) bool {
	host, _, _ := strings.Cut(gone.Instance, ",")
	return slices.ContainsFunc(r.readers, func(s seenReader) bool {
		// A value can kill one instance after the other, and a survivor says nothing about those.
		if (gone.takesTurns || s.takesTurns) && !s.isNew {
			return false
		}
		return !s.gone && s.Revision >= revision && s.Name == gone.Name && s.Caller == gone.Caller && strings.HasPrefix(s.Instance, host+",")
	})
}

// await waits until the applications have accepted or rejected the new configuration in p. The
// argument "written" is the revision at which p was committed, or 0 if p changed nothing.
func (r *rollout) await(ctx context.Context, p *apply.Plan, written kv.Revision) error {
	if r == nil {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, r.wait)
	defer cancel()
	v, known := r.judgePlan(p, written), time.Now()
	shown := ""
	for !v.final() && retry.Sleep(limited, pollReaders) {
		if err := r.refresh(limited); err != nil && limited.Err() == nil && !retry.Temporary(err) {
			return r.withUndoHint(fmt.Errorf("the change remains, but its readers are unknown: %w", err), p, written, &v)
		} else if err == nil {
			known = time.Now()
		}
		v = r.judgePlan(p, written)
		if v.waiting > 0 && !v.final() && v.progress() != shown {
			shown = v.progress()
			fmt.Fprintln(r.env.Err, "rolling out the change: "+shown)
		}
	}
	if age := time.Since(known).Round(time.Second); age > time.Second {
		fmt.Fprintf(r.env.Err, "warning: the cluster has not responded for %v, so the readers may have accepted the change\n", age)
	}
	for _, line := range slices.Concat(r.overrideNotes(p, written), v.problems, slices.Compact(v.refusals)) {
		fmt.Fprintln(r.env.Err, line)
	}
	switch {
	case ctx.Err() != nil:
		return r.withUndoHint(fmt.Errorf("%w; the change remains", ctx.Err()), p, written, &v)
	case v.undo:
		revision, err := p.Revert(ctx, r.client, written)
		if err != nil && ctx.Err() != nil {
			return r.withUndoHint(fmt.Errorf("a reader has rejected the change, but the change may remain: %w", err), p, written, &v)
		}
		if err != nil {
			return fmt.Errorf("a reader has rejected the change, but its undo has failed: %w", err)
		}
		if v.waiting > 0 {
			fmt.Fprintln(r.env.Err, "the rollout of the change has stopped: "+v.progress())
		}
		if r.unproven {
			fmt.Fprintln(r.env.Err, "warning: the readers had not accepted the restored values either; apply a good version")
		}
		return fmt.Errorf("a reader has rejected the change, so it was undone at revision %d", revision)
	case len(v.refusals) > 0:
		return usererr.WithHint(errors.New("the change remains, but the cluster has refused the reports of some programs that read it"),
			refusalHint)
	case len(v.unsettled) > 0:
		return r.withUndoHint(errors.New("the change remains, but "+v.progress()), p, written, &v)
	case len(v.untested) > 0:
		return usererr.WithHint(fmt.Errorf("the change remains, but no program has run with the value of %s", someOf(v.untested)),
			"Delete or change the overriding keys, and repeat the command. To change a default that no program uses, omit --wait.")
	case v.accepted == 0 && len(v.overridden) > 0:
		return errors.New("no program runs with these values, because later prefixes override all of them")
	case v.accepted == 0 && len(p.Changes) > 0 && len(r.readers) > 0:
		return usererr.WithHint(errors.New("the change remains, but no program reads the changed keys"),
			"Their program may be down. 'concord readers PREFIX' lists the programs that report.")
	case v.accepted == 0:
		return usererr.WithHint(errors.New("the change remains, but no program reports on its keys"),
			"Start the programs with 'concord run --report NAME', or with the option report of their library.")
	}
	if err := p.StillCurrent(ctx, r.client, written); err != nil {
		return fmt.Errorf("the readers may use other values: %w", err)
	}
	fmt.Fprintf(r.env.Err, "accepted by %s\n", output.Count(v.accepted, "reader"))
	return nil
}

// withUndoHint adds to err the command that undoes the change. For the change of an earlier run, it
// does so only with --undo-if, which has no effect then.
func (r *rollout) withUndoHint(err error, p *apply.Plan, written kv.Revision, v *verdicts) error {
	if written != 0 {
		hint := "To undo the change, run: " + r.env.CommandLine("undo", fmt.Sprint(written))
		if len(r.undoIf) > 0 {
			hint = "--undo-if no longer applies. " + hint
		}
		return usererr.WithHint(err, hint)
	}
	if len(r.undoIf) == 0 {
		return err
	}
	const cause = "--undo-if undoes only what the same run has written. "
	earlier := unacceptedChange(p, v.unsettled)
	if earlier == 0 {
		return usererr.WithHint(err, cause+"To find the revision for 'concord undo', run: "+r.env.CommandLine("history", "--prefix", r.prefix))
	}
	return usererr.WithHint(err, cause+"To undo the change, run: "+r.env.CommandLine("undo", fmt.Sprint(earlier)))
}

// unacceptedChange returns the revision of the last change of a configuration, if one of the
// readers uses older values. Otherwise it returns 0. The plan p has no changes itself.
func unacceptedChange(p *apply.Plan, readers []seenReader) int64 {
	_, versions := p.Versions(0)
	var last int64
	for _, reader := range readers {
		changed := reader.newestOf(versions)
		// A deletion leaves no key with its revision. What was applied after a rejection cannot be
		// its cause.
		if applied := int64(p.LastApplied()); reader.Rejected == 0 || applied <= reader.Rejected {
			changed = max(changed, applied)
		}
		if changed > reader.Revision {
			last = max(last, changed)
		}
	}
	return last
}
