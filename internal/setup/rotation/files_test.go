package rotation

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/crashpoint"
)

const keysDir = "/machine/keys"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// statesOfRotation returns the state in each phase.
func statesOfRotation(t *testing.T) []state {
	first, err := generate("prod", 0, false)
	must(t, err)
	next, err := generate("prod", 1, false)
	must(t, err)
	states := []state{{Format: stateFormat, Secrets: []string{first.Secret}, Authority: first.Authority}}
	s, err := states[0].accept(next, kv.NewSecretToken())
	must(t, err)
	for ; s.Phase <= checked; s = s.advance() {
		states = append(states, s)
	}
	return states
}

// startWithKeys opens the files as a starting member does, and checks that they are those of the
// phase that it reports.
func startWithKeys(t *testing.T, disk *crashpoint.Disk, states []state) phase {
	t.Helper()
	f, err := openFiles(disk, keysDir)
	must(t, err)
	s := f.state.Load()
	if s == nil {
		return unaware
	}
	read := func(name string) []byte {
		data, err := disk.ReadFile(filepath.Join(f.Dir(), name))
		must(t, err)
		return data
	}
	secrets := textfile.Lines(read(secretFile))
	authority := certs.Keys{Authorities: string(read("ca.pem")), Key: string(read("ca.key"))}
	if want := states[s.Phase]; !slices.Equal(secrets, want.Secrets) || authority != want.Authority || s.Token != want.Token {
		t.Fatalf("the files do not contain the keys of phase %d", s.Phase)
	}
	return s.Phase
}

// A member never returns to an earlier phase than it has reported, because the others may have
// advanced since then.
func TestInterruptedRotation(t *testing.T) {
	states := statesOfRotation(t)
	crashpoint.Each(t, 50, func(t *testing.T, disk *crashpoint.Disk) {
		f, err := openFiles(disk, keysDir)
		must(t, err)
		reported := unaware
		disk.Interrupt(func() {
			for reported < checked && disk.Injected() == nil {
				next := states[reported+1]
				err := f.save(next)
				if err != nil { // the coordinator repeats a failed step
					err = f.save(next)
				}
				if err == nil {
					reported++
				}
			}
		})
		started := startWithKeys(t, disk, states)
		if started < reported {
			t.Fatalf("the member starts in phase %d after it has reported phase %d", started, reported)
		}
		disk.LoseUnsynced()
		if again := startWithKeys(t, disk, states); again != started {
			t.Fatalf("the member has started in phase %d, and after a power loss in phase %d", started, again)
		}
	})
}
