//go:build unix

package main

import (
	"context"
	"fmt"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// checkEqualHistories waits until all members have recorded the same history of changes, with no
// revisions missing.
func (c *testCluster) checkEqualHistories(ctx context.Context) error {
	records, err := cluster.EqualHistories(ctx, timeout, c.Members)
	if err == nil {
		fmt.Printf("all members have the same %d records of history, without gaps\n", records)
	}
	return err
}
