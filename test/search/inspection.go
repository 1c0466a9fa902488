package search

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/kv"
)

// The clients in this file call the members directly, and change no keys.

// monitor requests status and diagnostic information, as dashboards and operators do during faults.
// These requests must not disturb the cluster, and the cluster status must be returned even without
// a majority.
func (c *client) monitor(ctx context.Context, conn connection) error {
	ctx, cancel := conn.withTimeout(ctx, commandTimeout)
	defer cancel()
	member := conn.process.node.Load().Wiring()
	member.Stats.Figures()
	member.Health.Conditions()
	var err error
	switch c.rng.IntN(7) {
	case 0:
		_, err = member.Doctor.Diagnose(ctx, kv.DiagnosisRequest{Since: time.Hour, Keys: pick(c.rng, false, true)})
	case 1:
		_, err = member.Autopilot.Autopilot(ctx)
	case 2:
		_, err = member.Callers.Callers(ctx)
	case 3:
		report := kv.ConfigReader{ID: "monitor", Name: "monitor", Prefixes: []string{"pair/"}}
		err = member.Readers.ReportReader(ctx, report)
		if err == nil {
			_, err = member.Readers.Readers(ctx, "pair/")
		}
	default:
		var overview kv.Overview
		overview, err = member.ClusterAdmin.Overview(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			c.report.fail("%s has not returned the status within %v", conn.name(), commandTimeout)
		}
		overview.Health()
	}
	sleep(ctx, upTo(c.rng, 4*time.Second))
	return err
}

// readJournal reads and checks one page of the change history that a member has recorded. It then
// reads the keys pair/a and pair/b at a random revision of this page.
func (c *client) readJournal(ctx context.Context, conn connection) error {
	ctx, cancel := conn.withTimeout(ctx, commandTimeout)
	defer cancel()
	node := conn.process.node.Load()
	query := kv.HistoryQuery{Series: kv.SeriesMain | kv.SeriesBusy, Limit: 20}
	query.MaxRevision = max(c.first, node.Status().Revision-kv.Revision(c.rng.IntN(100)))
	query.MinRevision = c.first + 1 // older records belong to the history before a disaster
	page, err := node.History().Records(ctx, query)
	if err != nil || len(page.Records) == 0 || !conn.isTrusted() {
		return err
	}
	if err := checkRecords(page); err != nil {
		c.report.fail("the history of %s %v", conn.name(), err)
	}
	c.report.count(journalRead)
	for _, record := range page.Records {
		c.see(recordedChanges(record)...)
	}

	prefix := []byte("pair/")
	revision := pick(c.rng, page.Records...).Revision
	past, err := node.History().RangeAt(ctx, kv.PastRange{Key: prefix, End: kv.Prefix(prefix), Revision: revision})
	if err != nil || len(past.Unknown) > 0 || !conn.isTrusted() {
		return err
	}
	if err := checkPair(kv.RangeResult{KVs: past.KVs}, 0); err != nil {
		c.report.fail("a read of revision %d on %s %v", revision, conn.name(), err)
	}
	for _, k := range past.KVs {
		c.see(changeOf(k))
	}
	return nil
}

// checkRecords checks one page of results from the change history. Each revision between its first
// and last record must either have a record or be listed in page.Gaps.
func checkRecords(page kv.HistoryPage) error {
	next := page.Records[0].Revision
	for _, record := range page.Records {
		if record.Revision > next {
			return fmt.Errorf("has revision %d after %d", record.Revision, next+1)
		}
		for ; next > record.Revision; next-- {
			if !slices.ContainsFunc(page.Gaps, func(g kv.HistoryGap) bool { return g.From <= next && next <= g.To }) {
				return fmt.Errorf("lacks revision %d, and reports no gap", next)
			}
		}
		next--
	}
	return nil
}

func recordedChanges(record kv.HistoryRecord) (changes []change) {
	for _, c := range record.Changes {
		switch {
		case c.New == nil:
			changes = append(changes, change{revision: record.Revision, key: string(c.Key), deleted: true})
		case c.Omitted == 0:
			changes = append(changes, change{revision: record.Revision, key: string(c.Key), value: string(c.New.Value)})
		}
	}
	return changes
}
