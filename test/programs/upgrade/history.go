package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// keepHistory upgrades three members on which the history of changes is already enabled, and checks
// that its records survive the upgrade.
func (t *upgradeTest) keepHistory(ctx context.Context) error {
	if _, err := t.concord(ctx, "", "put before 1 -m released"); err != nil {
		return err
	}
	if err := t.roundTrip(ctx); err != nil {
		return err
	}
	if out, err := t.concord(ctx, "", "history before"); !strings.Contains(out, "released") {
		return fmt.Errorf("history of a key from before the upgrade: got %q, %v; want its message", out, err)
	}
	return t.compareHistories(ctx)
}

func (t *upgradeTest) compareHistories(ctx context.Context) error {
	records, err := cluster.EqualHistories(ctx, timeout, t.Members)
	if err == nil && records == 0 {
		return errors.New("the history contains no write")
	}
	fmt.Printf("history is enabled: all members have the same %d records\n", records)
	return err
}
