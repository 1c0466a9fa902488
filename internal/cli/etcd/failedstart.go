package etcd

import (
	"cmp"
	"context"
	"flag"
	"io"
	"log/slog"
	"os"
	"strings"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/diagnosis/startnote"
	"github.com/concord-kv/concord/internal/member"
)

// reportFailedStart tells the other members that err has prevented the start. It uses members only
// if the data directory names none.
func (v etcdValues) reportFailedStart(ctx context.Context, members map[string]string, err error) {
	if ctx.Err() == nil {
		startnote.Write(v.text("name"), v.text("data-dir"), "", v.publicCause(err))
	}
	if member.WasReported(err) {
		return
	}
	cfg := member.Config{Name: v.text("name"), Dir: v.text("data-dir"), Peers: members}
	if started, _ := backup.Started(cfg.Dir); !started && v.enabled("peer-auto-tls") {
		return // peerTLS would create files
	}
	peers, tlsErr := v.peerTLS(slog.New(slog.DiscardHandler))
	if tlsErr != nil {
		return
	}
	if peers != nil {
		cfg.PeerTLS = *peers
	}
	member.ReportFailedStart(ctx, cfg, v.publicCause(err))
}

// nextStartFault checks the settings file and the certificates of a running member.
func (v etcdValues) nextStartFault(read func() (etcdValues, error)) string {
	createsFiles := v.enabled("auto-tls") || v.enabled("peer-auto-tls")
	if read == nil || createsFiles {
		return ""
	}
	if err := v.reload(new(slog.LevelVar), read); err != nil {
		return v.publicCause(err)
	}
	return ""
}

func (v etcdValues) publicCause(err error) string {
	settings := map[string]string{}
	for name := range v {
		settings[name] = v.text(name)
	}
	return daemon.PublicCause(err, settings)
}

// usableValues returns the valid settings after parseEtcd has failed with err, and adds the name of
// a rejected flag to err.
func usableValues(args []string, err error) (etcdValues, error) {
	v := newEtcdValues()
	for _, name := range v.commandLine() {
		if text := os.Getenv(etcdEnv(name)); text != "" && v[name].Set(text) != nil {
			err = daemon.WithInvalidSetting(err, name)
		}
	}
	fs := flag.NewFlagSet("etcd", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	v.addTo(fs)
	for len(args) > 0 {
		isRejected := fs.Parse(args) != nil
		used := max(1, len(args)-fs.NArg())
		if isRejected {
			err = v.withRejectedFlag(err, args[:used])
		}
		args = args[used:]
	}
	if path := v.text("config-file"); path != "" {
		v = newEtcdValues()
		if info, statErr := os.Stat(path); statErr == nil && info.Mode().IsRegular() { // a pipe could block
			_, _ = v.readFile(path) // sets the values before the error
		}
	}
	v["data-dir"].value = cmp.Or(v.text("data-dir"), v.text("name")+".etcd")
	return v, err
}

// withRejectedFlag adds the name of the last flag in args to err.
func (v etcdValues) withRejectedFlag(err error, args []string) error {
	name := ""
	for _, arg := range args {
		if strings.HasPrefix(arg, "-") {
			name, _, _ = strings.Cut(strings.TrimLeft(arg, "-"), "=")
		}
	}
	if v[name] != nil {
		return daemon.WithInvalidSetting(err, name)
	}
	return daemon.WithUnknownName(err, name)
}
