package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
)

type createOptions struct {
	compress   bool
	recipients []string
}

func newBackupCreateCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts createOptions
	cmd := &cobra.Command{
		Use: "create FILE", Aliases: []string{"save"}, Short: "Write a backup of a running cluster to a file",
		Long: "Write a backup of a running cluster to a file. The backup contains all writes that were\n" +
			"acknowledged before. The cluster continues to serve requests.\n\n" +
			"FILE must not exist. It is created after the backup is complete and verified. If FILE is\n" +
			"-, the backup is written to standard output.",
		Example: "  concord backup create monday.backup\n  concord backup create monday.backup.zst --compress", Args: cobra.ExactArgs(1),
	}
	cmd.Flags().BoolVar(&opts.compress, "compress", false, "compress the backup with zstd")
	cmd.Flags().StringArrayVar(&opts.recipients, "recipient", nil,
		"compress the backup, and encrypt it for this public key of age-keygen; can be repeated")
	env.AddConnectionFlags(cmd)
	cmd.Flags().Lookup("timeout").Hidden = true // a backup has no time limit
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return runBackupCreate(cmd.Context(), env, opts, args[0])
	}
	return cmd
}

func runBackupCreate(ctx context.Context, env *cmdutil.Env, opts createOptions, file string) error {
	if err := cmdutil.CheckNotEmpty("FILE", []string{file}); err != nil {
		return err
	}
	if destination.IsURL(file) {
		return usererr.Usage(errors.New("FILE must be a file, not a URL"), "'concord backup schedule' stores backups in S3.")
	}
	recipients, err := archive.ParseRecipients(opts.recipients)
	if err != nil {
		return usererr.Usagef("invalid value for --recipient: %w", err)
	}
	c, err := env.Connect()
	if err != nil {
		return err
	}
	defer c.Close()
	count := output.NewProgress(env.Err, "backup", "bytes", 0)
	write, verify := func(w io.Writer) error { return c.Backup(ctx, io.MultiWriter(w, count)) }, backup.Verify
	if opts.compress || len(recipients) > 0 {
		a := &archiveWriter{recipients: recipients, source: write}
		write, verify = a.write, a.verify
	}
	if file == "-" {
		err := write(env.Out)
		count.End()
		return err
	}
	if err := flagvalue.CheckPath(file); err != nil {
		return err
	}
	started := time.Now()
	meta, err := backup.Save(file, write, verify)
	count.End()
	if err != nil {
		return err
	}
	fmt.Fprintf(env.Err, "backup %s created and verified: %d bytes of state at log index %d, in %v\n",
		file, meta.Size, meta.Index, time.Since(started).Round(time.Millisecond))
	return nil
}

// archiveWriter writes a compressed or encrypted backup. It cannot decrypt the file that it has
// written. It therefore verifies the backup before encrypting it, and checks the written file only
// by its SHA-256 checksum.
type archiveWriter struct {
	recipients archive.Recipients
	source     func(io.Writer) error

	meta backup.Meta
	sum  []byte
}

func (a *archiveWriter) write(w io.Writer) error {
	written := sha256.New()
	err := archive.Write(io.MultiWriter(w, written), a.recipients, func(w io.Writer) (err error) {
		in, out := io.Pipe()
		done := make(chan error, 1)
		go func() {
			var err error
			a.meta, err = backup.Verify(in)
			in.CloseWithError(err)
			done <- err
		}()
		err = a.source(io.MultiWriter(w, out))
		out.CloseWithError(err)
		if invalid := <-done; err == nil {
			return invalid
		}
		return err
	})
	a.sum = written.Sum(nil)
	return err
}

func (a *archiveWriter) verify(file io.Reader) (backup.Meta, error) {
	read := sha256.New()
	if _, err := io.Copy(read, file); err != nil {
		return a.meta, err
	}
	if !bytes.Equal(read.Sum(nil), a.sum) {
		return a.meta, errors.New("the file differs from the written data; check the disk")
	}
	return a.meta, nil
}
