package doctor

import (
	"bytes"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/sys/logqueue"
)

func TestWarningsOfTheServerAreFindings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var output bytes.Buffer
		log := logqueue.Wrap(slog.New(slog.NewTextHandler(&output, &slog.HandlerOptions{Level: slog.LevelError})))
		d := New(Host{}, new(Record))
		d.Attach(diagnosis.Examinations{Log: log})
		check := func(want ...string) {
			t.Helper()
			var got []string
			for _, f := range d.warnings.findings("n1") {
				got = append(got, f.Kind+" "+f.Problem)
			}
			if !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		log.Error("a request handler panicked", "method", "Range", "panic", "a value", "stack", "a trace")
		log.Warn(logged.CallerShed, "cause", "too few file descriptors", "caller", "token:leaky")
		log.Error(logged.CertsInvalid, "cert", "peer.pem")
		log.Info(logged.CertsReloaded, "cert", "client.pem")
		log.Warn("changed the log level")
		const reload = "reload n1: " + logged.CertsInvalid
		check("panic n1: a request handler panicked, method: Range",
			"descriptors n1: "+logged.CallerShed+", cause: too few file descriptors, caller: token:leaky", reload)
		time.Sleep(untilNoticed)
		check(reload)
		log.Info(logged.CertsReloaded, "cert", "peer.pem")
		check()
		logqueue.Flush(log)
		if strings.Count(output.String(), "\n") != 2 {
			t.Errorf("got the log %q, want only the two errors", &output)
		}
	})
}

// A reworded message would silently reveal the name of a service.
func TestHiddenMessagesExist(t *testing.T) {
	missing := slices.Clone(aboutServices)
	err := filepath.WalkDir("../..", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Name() == "doctor" {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		missing = slices.DeleteFunc(missing, func(text string) bool { return bytes.Contains(source, []byte(text)) })
		return err
	})
	if err != nil || len(missing) > 0 {
		t.Errorf("no message contains %q (%v)", missing, err)
	}
}
