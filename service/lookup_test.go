package service_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/service"
)

func TestResultsOfWatchBelongToTheCaller(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		put(t, s, time.Hour, 1, 2)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var results []service.Service
		var watching sync.WaitGroup
		watching.Go(func() {
			for result, err := range service.Watch(ctx, s, "web") {
				if err != nil {
					t.Error(err)
				}
				slices.Reverse(result.Instances)
				results = append(results, result)
			}
		})
		after(time.Second)
		put(t, s, time.Hour, 1) // changes the key, but not the instance
		after(time.Second)
		changed := web(1)
		changed.Port++
		_, err := service.Put(ctx, s, changed, time.Hour)
		must(t, err)
		after(time.Second)
		stop()
		watching.Wait()

		var ports []int
		for _, result := range results {
			for _, in := range result.Instances {
				ports = append(ports, in.Port)
			}
		}
		if want := []int{1002, 1001, 1002, 1002}; !slices.Equal(ports, want) {
			t.Errorf("the results have the ports %v, want %v", ports, want)
		}
	})
}

func TestCallerMayReorderStoppedInstances(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		put(t, s, time.Minute, 1, 2)
		put(t, s, time.Hour, 3, 4, 5)
		must(t, service.Disable(t.Context(), s, "web", "1", "repair"))
		must(t, service.Disable(t.Context(), s, "web", "2", "repair"))
		after(2 * time.Minute)
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		var stopped []int
		for result, err := range service.Watch(ctx, s, "web") {
			must(t, err)
			slices.Reverse(result.Stopped)
			stopped = append(stopped, len(result.Stopped))
			put(t, s, time.Hour, 3) // changes the key, but not the instance
		}
		if !slices.Equal(stopped, []int{2}) {
			t.Errorf("the results have %v stopped instances, want one result with 2", stopped)
		}
	})
}
