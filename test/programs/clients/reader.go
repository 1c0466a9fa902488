//go:build unix

package main

import (
	"context"
	"fmt"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/config"
)

// runReader is the Go client that the test sdk/python/tests/rollout.py runs.
func runReader(ctx context.Context, name string) error {
	cfg, err := client.LoadProfile("")
	if err != nil {
		return err
	}
	store, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer store.Close()
	binding, err := config.Bind(ctx, store, "fleet/", struct{ Port int }{})
	if err != nil {
		return err
	}
	defer binding.Close()
	if err := binding.Report(name); err != nil {
		return err
	}
	for value := range binding.Changes(ctx) {
		fmt.Println(value.Port)
	}
	return nil
}
