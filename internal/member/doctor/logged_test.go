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

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/sys/logqueue"
)

func TestWarningsOfTheServerAreFindings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var output bytes.Buffer
		log := logqueue.Wrap(slog.New(slog.NewTextHandler(&output, &slog.HandlerOptions{Level: slog.LevelError})))
		d := New(Host{}, new(Record))
		d.Attach(wiring.Examinations{Log: log})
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
		log.Warn(callerShed, "cause", "too few file descriptors", "caller", "token:leaky")
		log.Error("cannot load the changed certificates", "cert", "peer.pem")
		log.Info("certificates reloaded", "cert", "client.pem")
		log.Warn("changed the log level")
		const reload = "reload n1: cannot load the changed certificates"
		check("panic n1: a request handler panicked, method: Range",
			"descriptors n1: "+callerShed+", cause: too few file descriptors, caller: token:leaky", reload)
		time.Sleep(untilNoticed)
		check(reload)
		log.Info("certificates reloaded", "cert", "peer.pem")
		check()
		logqueue.Flush(log)
		if strings.Count(output.String(), "\n") != 2 {
			t.Errorf("got the log %q, want only the two errors", &output)
		}
	})
}

// A reworded message would silently disable its rule.
func TestRulesMatchMessagesOfTheProduct(t *testing.T) {
	missing := slices.Clone(aboutServices)
	for _, rule := range warningRules {
		missing = append(missing, rule.cause)
		for _, text := range append([]string{rule.endedBy}, rule.messages...) {
			missing = append(missing, `"`+text)
		}
	}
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
