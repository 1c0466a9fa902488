package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/api/httpapi/adminapi"
)

type endpointLogLevel struct {
	Endpoint string `json:"endpoint"`
	adminapi.LogLevel
}

func newLogLevelCommand(g *globals) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use: "log-level [LEVEL]", Short: "Show or change the log level of a running member",
		Long: "Show or change the log level of a running member: debug, info, warn or error. A change is\n" +
			"effective until the member is stopped. The command uses the first member of --endpoints\n" +
			"that responds, or all of them with --all.",
		Example: "  concord log-level\n  concord log-level debug --endpoints n2:2379\n  concord log-level info --all --endpoints n1:2379,n2:2379,n3:2379",
		Args:    cobra.MaximumNArgs(1),
	}
	cmd.Flags().BoolVar(&all, "all", false, "use all members of --endpoints")
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		method, request := http.MethodGet, adminapi.LogLevel{}
		if len(args) > 0 {
			method, request.Level = http.MethodPut, args[0]
			if new(slog.LevelVar).UnmarshalText([]byte(args[0])) != nil {
				return usagef("invalid log level %q: must be debug, info, warn or error", args[0])
			}
		}
		if all {
			return g.allLogLevels(ctx, method, request)
		}
		level, err := callAPI[adminapi.LogLevel](ctx, g, method, "/v1/log-level", request)
		if err != nil {
			return err
		}
		return g.printValue(level, level.Level)
	})
}

// allLogLevels sends the request to every endpoint, even if some fail, and prints the log levels.
func (g *globals) allLogLevels(ctx context.Context, method string, request adminapi.LogLevel) error {
	levels, errs := []endpointLogLevel{}, []error(nil)
	for endpoint := range strings.SplitSeq(g.endpoints, ",") {
		single := *g
		single.endpoints = strings.TrimSpace(endpoint)
		level, err := callAPI[adminapi.LogLevel](ctx, &single, method, "/v1/log-level", request)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", single.endpoints, err))
			continue
		}
		levels = append(levels, endpointLogLevel{single.endpoints, level})
	}
	if g.output == "json" {
		errs = append(errs, printJSON(g.std.out, levels))
		return errors.Join(errs...)
	}
	for _, l := range levels {
		fmt.Fprintf(g.std.out, "%s %s\n", l.Endpoint, l.Level)
	}
	return errors.Join(errs...)
}
