package cli

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
)

// build describes the source of this program.
type build struct {
	Version string `json:"version"`
	// Module is the version that the go command derived from the tags or from the commit, for
	// example v0.1.0 or v0.0.0-20260102150405-0123456789ab. It is empty if the go command did not
	// find any.
	Module   string `json:"module_version,omitempty"`
	Commit   string `json:"commit"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func newVersionCommand(std cmdutil.Streams) *cobra.Command {
	printer := cmdutil.NewPrinter(std)
	cmd := &cobra.Command{Use: "version", Short: "Print the version", Args: cobra.NoArgs}
	printer.AddOutputFlag(cmd, cmdutil.ResultFormats...)
	cmd.RunE = func(*cobra.Command, []string) error {
		info, _ := debug.ReadBuildInfo()
		b := buildOf(info)
		return printer.PrintValue(b, fmt.Sprintf("concord %s (commit %s, %s, %s)", b.Version, b.Commit, b.Go, b.Platform))
	}
	return cmd
}

// buildOf returns the version details of this binary. It takes the module version and the commit
// from info, which can be nil.
func buildOf(info *debug.BuildInfo) build {
	b := build{Version: concord.Version, Commit: "unknown", Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	if info == nil {
		return b
	}
	if info.Main.Version != "(devel)" {
		b.Module = info.Main.Version
	}
	// A binary from 'go install ...@version' has no vcs.revision. Take the commit from the module
	// version instead: a pseudo-version ends with the commit hash.
	if name, _, _ := strings.Cut(b.Module, "+"); strings.Count(name, "-") >= 2 {
		b.Commit = name[strings.LastIndex(name, "-")+1:]
	} else if b.Module != "" {
		b.Commit = b.Module
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			b.Commit = s.Value
		}
	}
	return b
}
