package cluster

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// EqualHistories waits until all members return the same change history without gaps, and returns
// the number of history records. It compares the records up to the revision that is current at the
// time of the call.
func EqualHistories(ctx context.Context, timeout time.Duration, members []*Member) (records int, err error) {
	var last kv.Revision
	err = Retry(ctx, timeout, func(ctx context.Context) error {
		var first string
		for _, m := range members {
			sum, n, err := historySum(ctx, m, &last)
			if err != nil {
				return fmt.Errorf("history of %s: %w", m.Name, err)
			}
			if first == "" {
				first, records = sum, n
			} else if sum != first {
				return fmt.Errorf("the %d records of %s differ from the %d of %s", n, m.Name, records, members[0].Name)
			}
		}
		return nil
	})
	return records, err
}

// historySum returns a checksum of the member's history records up to the revision *last. If *last
// is 0, historySum first sets it to the current revision.
func historySum(ctx context.Context, m *Member, last *kv.Revision) (sum string, records int, err error) {
	c, err := client.New(client.Config{Endpoints: []string{m.ClientAddr}})
	if err != nil {
		return "", 0, err
	}
	defer c.Close()
	hash := sha256.New()
	for q := (kv.HistoryQuery{MaxRevision: *last, Limit: kv.MaxHistoryLimit}); ; {
		page, err := c.Records(ctx, q)
		if err != nil {
			return "", 0, err
		}
		if *last == 0 {
			*last = page.Revision
		}
		for _, g := range page.Gaps {
			if g.Reason == kv.GapMissing {
				return "", 0, fmt.Errorf("gap: %v", g)
			}
		}
		for _, r := range page.Records {
			if err := json.NewEncoder(hash).Encode(r); err != nil {
				return "", 0, err
			}
		}
		records, q.Continue = records+len(page.Records), page.Continue
		if q.Continue == "" {
			return string(hash.Sum(nil)), records, nil
		}
	}
}
