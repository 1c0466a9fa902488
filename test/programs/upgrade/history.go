package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// enableHistory upgrades the three members and turns on the history of changes. It checks that a
// downgrade fails afterwards.
func (t *upgradeTest) enableHistory(ctx context.Context) error {
	n1, n2, n3 := t.Members[0], t.Members[1], t.Members[2]
	c, err := client.New(client.Config{Endpoints: []string{n1.ClientAddr}, Timeout: timeout})
	if err != nil {
		return err
	}
	defer c.Close()
	enable := func(ctx context.Context) error { return c.ChangeHistory(ctx, kv.HistoryChange{Enabled: new(true)}) }
	if err := errors.Join(t.replace(ctx, t.Program, n1, n2), t.checkStatus(ctx, "two members run the new program")); err != nil {
		return err
	}
	if err := enable(ctx); !errors.Is(err, kv.ErrUnsupported) || !strings.Contains(err.Error(), n3.Name) {
		return fmt.Errorf("enable history while %s runs the released program: got %v, want an error that names it", n3.Name, err)
	}
	if err := errors.Join(t.replace(ctx, t.Program, n3), t.checkStatus(ctx, "all members run the new program")); err != nil {
		return err
	}
	if s, err := c.HistoryStatus(ctx); err != nil || s.Enabled {
		return fmt.Errorf("the upgrade has enabled history, or the status failed: %v", err)
	}
	if err := cluster.Retry(ctx, timeout, enable); err != nil {
		return err
	}
	if err := t.checkDowngradeFails(ctx, n2); err != nil {
		return err
	}
	return t.compareHistories(ctx)
}

// keepHistory upgrades three members on which the history of changes is already enabled, and checks
// that its records survive the upgrade.
func (t *upgradeTest) keepHistory(ctx context.Context) error {
	if _, err := t.concord(ctx, "", "put before 1 -m released"); err != nil {
		return err
	}
	upgrade := t.replaceAll
	if t.withRoundTrip {
		upgrade = t.roundTrip
	}
	if err := upgrade(ctx); err != nil {
		return err
	}
	if out, err := t.concord(ctx, "", "history before"); !strings.Contains(out, "released") {
		return fmt.Errorf("history of a key from before the upgrade: got %q, %v; want its message", out, err)
	}
	return t.compareHistories(ctx)
}

func (t *upgradeTest) replaceAll(ctx context.Context) error {
	return errors.Join(t.replace(ctx, t.Program, t.Members...), t.checkStatus(ctx, "all members run the new program"))
}

func (t *upgradeTest) compareHistories(ctx context.Context) error {
	records, err := cluster.EqualHistories(ctx, timeout, t.Members)
	if err == nil && records == 0 {
		return errors.New("the history contains no write")
	}
	fmt.Printf("history is enabled: all members have the same %d records\n", records)
	return err
}
