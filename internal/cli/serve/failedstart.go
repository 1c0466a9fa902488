package serve

import (
	"context"
	"errors"
	"io"
	"os"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

// ReportInvalidArgs tells the other members if err has ended 'concord serve' before the command has
// run. It finds them with the valid flags in args.
func ReportInvalidArgs(ctx context.Context, args []string, err error) {
	if err == nil || member.WasReported(err) {
		return
	}
	s := daemon.DefaultSettings()
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	s.AddFlags(flags)
	config := flags.String("config", os.Getenv(envvar.Config), "")
	// A stray argument can be a secret, so only its place is public.
	previous := "serve"
	_ = flags.ParseAll(args, func(f *pflag.Flag, value string) error { // err is the error to report
		if flags.NArg() <= 1 {
			previous = "--" + f.Name
		}
		if flags.Set(f.Name, value) != nil {
			err = daemon.WithInvalidSetting(err, f.Name)
		}
		return nil
	})
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		err = daemon.WithUnknownName(err, unknown.GetSpecifiedName())
	} else if flags.NArg() > 1 { // the first is the name of the command
		err = daemon.WithPublicCause(err, "its command line has an argument that belongs to no flag, after "+previous)
	}
	_ = s.Load(flags, *config)
	s.ReportFailedStart(ctx, err)
}
