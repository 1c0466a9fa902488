// Package backupsource reads and restores the backup that a user selects: a single file, or the
// cluster state at one point in time from a bucket or directory with scheduled backups.
package backupsource

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/migrate/etcdfile"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/pasttime"
)

// Options contains the flags of the commands that read backups from a file, a directory or a
// bucket.
type Options struct {
	// Settings contains the defaults for S3. Flags and CONCORD_ environment variables take
	// precedence over them.
	Settings destination.Options
	// Machine describes the machine on which 'concord init --start' restores a backup. It is nil
	// for all other commands.
	Machine *Machine

	bump         int64
	keepAccess   bool
	newestAccess bool
	s3           destination.Options
	cluster      string
	identities   []string
	keys         archive.Identities // the keys from the field identities; set by OpenSeries
	branches     series.Branches    // of the selected cluster; set by OpenSeries
	clusters     []series.Branches  // all in the destination, the newest one last; set by List
	at           string
	flags        *pflag.FlagSet // set by AddStateFlags
}

// AddStoreFlags adds the flags for accessing a backup destination. They have the same environment
// variables as in 'concord serve'.
func (o *Options) AddStoreFlags(flags *pflag.FlagSet) {
	flags.StringVar(&o.cluster, "cluster-id", "", "cluster whose backups are used, if the destination contains several clusters")
	flags.StringVar(&o.s3.Endpoint, "s3-endpoint", "", "URL of the S3 server (CONCORD_BACKUP_S3_ENDPOINT or AWS_ENDPOINT_URL; default: AWS)")
	flags.StringVar(&o.s3.Region, "s3-region", "", "region of the bucket (CONCORD_BACKUP_S3_REGION or AWS_REGION)")
	flags.StringVar(&o.s3.CAFile, "s3-ca", "", "certificate authority of the S3 server (CONCORD_BACKUP_S3_CA or AWS_CA_BUNDLE)")
	flags.StringVar(&o.s3.CredentialsFile, "s3-credentials", "",
		"file in the format of ~/.aws/credentials (CONCORD_BACKUP_S3_CREDENTIALS; default: the credentials of the AWS tools)")
}

// AddStateFlags adds the flags that select a cluster state in the backups and decrypt it, such as
// --at and --identity. It also adds the flags of [Options.AddStoreFlags].
func (o *Options) AddStateFlags(flags *pflag.FlagSet) {
	o.flags = flags
	o.AddStoreFlags(flags)
	flags.StringArrayVar(&o.identities, "identity", nil,
		"file of age-keygen with the private key for encrypted backups, or - for standard input; can be repeated (CONCORD_BACKUP_IDENTITY)")
	flags.StringVar(&o.at, "at", "",
		"use the state of a destination at this time, such as 14:05, 'yesterday 17:00' or 90m (default: the newest)")
}

func (o *Options) changed(flag string) bool { return o.flags != nil && o.flags.Changed(flag) }

// Moment returns the value of --at, or the zero time without the flag.
func (o *Options) Moment() (time.Time, error) {
	if !o.changed("at") {
		return time.Time{}, nil
	}
	m, err := pasttime.ParseLocal(o.at)
	if _, notNumber := strconv.ParseFloat(strings.TrimSpace(o.at), 64); notNumber == nil { // 1405 can mean 14:05 or a revision
		err = errors.New("must be a time such as 14:05, or a duration with a unit, such as 90m")
	}
	if err == nil && m.Time.Unix() <= 0 {
		err = errors.New("must be after 1970")
	}
	if err != nil {
		return m.Time, usererr.Usagef("invalid value %q for --at: %w", o.at, err)
	}
	return m.Time, nil
}

func (o *Options) readKeys(std Streams, location string) (all archive.Identities, err error) {
	files := o.identities
	if file := os.Getenv(envvar.BackupIdentity); len(files) == 0 && file != "" {
		files = []string{file}
	}
	for _, file := range files {
		switch {
		case strings.Contains(strings.ToUpper(file), "AGE-SECRET-KEY-"):
			return nil, usererr.Usagef("--identity and CONCORD_BACKUP_IDENTITY take the name of a file, not the key itself")
		case file == "-" && location == "-":
			return nil, usererr.Usagef("the backup and the key cannot both be read from standard input")
		}
		in, _, closeFile, err := openFile(std, file)
		if err != nil {
			return nil, fmt.Errorf("--identity: %w", err)
		}
		keys, err := archive.ReadIdentities(in)
		if err = errors.Join(err, closeFile()); err != nil {
			return nil, usererr.Usagef("--identity %s: %w", file, err)
		}
		all = append(all, keys...)
	}
	return all, nil
}

// openFile opens a file, or standard input for -. The size is 0 if it is unknown.
func openFile(std Streams, file string) (in io.Reader, size int64, closeFile func() error, err error) {
	if file == "-" {
		if std.Interactive {
			return nil, 0, nil, usererr.Usagef("- means standard input, which is a terminal; use a pipe or <FILE")
		}
		return std.In, 0, func() error { return nil }, nil
	}
	if info, err := os.Stat(file); err == nil {
		size = info.Size()
	}
	in, closeFile, err = childprocess.OpenInput(file)
	return in, size, closeFile, err
}

// IsDestination reports whether location is a bucket or a directory, and not a single backup.
func IsDestination(location string) bool {
	info, err := os.Stat(location)
	return destination.IsURL(location) || location != "-" && err == nil && info.IsDir()
}

// File is an open backup file in any format.
type File struct {
	Name  string
	in    io.Reader
	keys  archive.Identities
	count Progress
	Close func() error
}

// OpenBackup opens a single backup file. task is the verb that describes the operation in error
// messages and in the progress display.
func (o *Options) OpenBackup(std Streams, task, name string) (*File, error) {
	if o.changed("at") || o.cluster != "" {
		if _, err := os.Stat(name); err != nil && name != "-" {
			return nil, fmt.Errorf("%s: %w", task, err)
		}
		return nil, usererr.Usagef("--at and --cluster-id need the destination of scheduled backups, but %s is a single backup", name)
	}
	keys, err := o.readKeys(std, name)
	if err != nil {
		return nil, err
	}
	in, size, closeFile, err := openFile(std, name)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", task, err)
	}
	if name == "-" {
		name = "standard input"
	}
	return &File{name, in, keys, std.startProgress(task, size), closeFile}, nil
}

// fileHead keeps the first bytes that are written to it.
type fileHead []byte

func (h *fileHead) Write(p []byte) (int, error) {
	*h = append(*h, p[:min(len(p), headSize-len(*h))]...)
	return len(p), nil
}

// Read passes the decrypted and decompressed content of the file to the callback. Its errors tell
// the user what is wrong with the file.
func (f *File) Read(use func(content io.Reader) error) error {
	var head, contentHead fileHead
	content, err := archive.Open(io.TeeReader(f.in, io.MultiWriter(f.count, &head)), f.keys)
	if err == nil {
		if err = use(io.TeeReader(content, &contentHead)); err != nil {
			_, _ = io.CopyN(&contentHead, content, int64(headSize-len(contentHead))) // only for a better message
		}
	}
	f.count.End()
	const hint = "Do not restore this file. Use another backup."
	_, unreadable := errors.AsType[*fs.PathError](err)
	switch damage := backup.Damage(err, f.Name); {
	case err == nil, unreadable:
		return err
	case etcdfile.HasSignature(head):
		return usererr.WithHint(fmt.Errorf("%s is a snapshot in the format of etcd, not a backup of Concord", f.Name),
			"'concord import etcd --file FILE' copies its keys into a running cluster.")
	case packedFormat(contentHead) != "":
		return usererr.WithHint(fmt.Errorf("%s is an archive in the format %s", f.Name, packedFormat(contentHead)),
			"Unpack it first, and specify the resulting file or directory.")
	case damage != nil:
		// Remove the prefix "snapshot: " from the message, because the name of a Go package means
		// nothing to the user.
		return usererr.WithHint(errors.New(strings.TrimPrefix(damage.Error(), "snapshot: ")), hint)
	case errors.Is(err, archive.ErrNoIdentity), errors.Is(err, archive.ErrWrongIdentity):
		return Explain(fmt.Errorf("%s: %w", f.Name, err))
	}
	return usererr.WithHint(fmt.Errorf("%s is damaged or has an unknown format: %w", f.Name, err), hint)
}

// Explain adds a hint for the user to an error from reading a backup. It returns errors without a
// known hint unchanged.
func Explain(err error) error {
	limit, limited := errors.AsType[*series.LimitError](err)
	switch {
	case errors.Is(err, archive.ErrNoIdentity), errors.Is(err, archive.ErrWrongIdentity):
		return usererr.WithHint(err, "Specify the file with the private key in --identity or CONCORD_BACKUP_IDENTITY.")
	case limited && limit.Time() != "":
		return usererr.WithHint(err, "'concord backup restore' restores that state with --at "+limit.Time())
	case limited:
		return usererr.WithHint(err, "'concord backup ls' shows the periods in the destination.")
	}
	return err
}

// WarnAboutTimes prints a warning if the rebuilt state may not match the time in --at, because a
// clock was set back or the times of some changes are unknown.
func WarnAboutTimes(stderr io.Writer, b *series.Rebuilt) {
	if b.Ambiguous {
		fmt.Fprintln(stderr, "warning: the clock of a member was set back, so another state fits --at too; check the data of this one")
	}
	if !b.UnknownUntil.IsZero() {
		fmt.Fprintf(stderr, "warning: this state can lack changes before --at: the times of the changes between %s and %s are unknown, "+
			"for example because a member was restarted before it uploaded them; --at '%[2]s' includes all of them\n",
			FormatTime(b.Time), FormatTime(b.UnknownUntil))
	}
}

// FormatTime formats t in the local time zone. It rounds up to a whole second, so that a user who
// passes the result to --at gets all changes up to t.
func FormatTime(t time.Time) string {
	return pasttime.Format(t.Add(time.Second - time.Millisecond).Local())
}
