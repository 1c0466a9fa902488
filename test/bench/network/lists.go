package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

const listedKeys = 100_000

var listRows = []string{
	"resident memory directly after 100,000 puts of new keys, in MiB", "peak memory while four clients list these keys, in MiB",
	"lists per second", "one writer beside these lists: median in ms", "one writer beside these lists: 99th percentile in ms",
}

// measureLists runs the benchmarks in listRows, and appends their table rows to lines. Each round
// starts new members.
func (s *settings) measureLists(ctx context.Context, lines []string) ([]string, error) {
	values := make([][2][]float64, len(listRows))
	for range s.rounds {
		for i, store := range []string{"concord", "etcd"} {
			err := s.withCluster(ctx, store, layout{members: 1}, func(ctx context.Context, c *servers) error {
				round, err := s.listRound(ctx, c)
				for row, value := range round {
					values[row][i] = append(values[row][i], value)
				}
				return err
			})
			if err != nil {
				return nil, fmt.Errorf("%s: %w", store, err)
			}
		}
	}
	for row, name := range listRows {
		lines = append(lines, compareLine(name, values[row][:]))
	}
	return lines, nil
}

func (s *settings) listRound(ctx context.Context, c *servers) ([]float64, error) {
	const lists = 24
	put := fmt.Sprintf("--clients 100 --conns 10 put --total %d --key-space-size %[1]d --sequential-keys --val-size 256", listedKeys)
	_, failed := s.etcdTool(listedKeys, put)(ctx, c)
	resident, err := c.memory("VmRSS")
	if err = errors.Join(failed, err, c.resetPeakMemory()); err != nil {
		return nil, err
	}
	var listed result
	done := make(chan error, 1)
	go func() { // the keys of the tool are binary
		r, err := s.etcdTool(lists, fmt.Sprintf("--clients 4 --conns 4 range \x01 \xff --total %d", lists))(ctx, c)
		listed = r
		done <- err
	}()
	var millis []float64
	for len(millis) == 0 || len(done) == 0 && err == nil {
		began := time.Now()
		_, err = c.conns[0].Put(ctx, "writer", "value")
		millis = append(millis, time.Since(began).Seconds()*1000)
	}
	err = errors.Join(err, <-done)
	peak, failed := c.memory("VmHWM")
	slices.Sort(millis)
	return []float64{resident, peak, listed.rate, millis[len(millis)/2], millis[len(millis)*99/100]}, errors.Join(err, failed)
}
