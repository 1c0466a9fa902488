package machine

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
)

// request contains the command-line arguments that determine which setup steps a command runs.
type request struct {
	token *invitation.Token // nil for 'init --start'
	// The field "backup" is the value of --restore. The field "selection" holds the flags, such as
	// --at, that choose which state to restore.
	backup, selection string
}

// step is one setup action that 'concord init --start' or 'concord join' performs before it starts
// the member.
type step string

const (
	checkFlags    step = "check flags"    // the flags must agree with those of the first command on this machine
	checkStopped  step = "check stopped"  // no other process runs the member
	checkRestored step = "check restored" // the restored data still exists
	createCluster step = "create cluster" // creates keys and data; leads to NeedsFiles
	createData    step = "create data"    // leads from NeedsData to NeedsFiles
	receiveKeys   step = "receive keys"   // leads to NeedsFiles
	renewKeys     step = "renew keys"     // leads back to NeedsFiles if the cluster responds
)

// steps returns the setup steps that are needed in the given state. It fails if the command is not
// allowed in this state. It reads no files.
func (r request) steps(l setup.Layout, state *setup.State) ([]step, error) {
	if r.token != nil {
		return r.joinSteps(l, state)
	}
	phase := state.Phase()
	if phase == setup.Absent {
		return []step{createCluster}, nil
	}
	switch sameBackup := r.backup == state.Backup && r.selection == state.Selection; {
	case phase == setup.Complete && r.backup != "" && !sameBackup:
		return []step{checkStopped, createCluster}, nil
	case !state.First:
		return nil, kv.WithNextStep(kv.Errorf(kv.Exists, "this machine has joined the cluster %s; nothing was changed", state.Cluster),
			"to start its member, repeat 'concord join'; to create another cluster, use another directory or machine")
	case phase != setup.Complete && !sameBackup:
		flags := strings.TrimSpace(fmt.Sprintf("--restore %q %s", state.Backup, state.Selection))
		return nil, kv.WithNextStep(kv.Errorf(kv.Exists, "an interrupted command had %s; nothing was changed", flags),
			"repeat that command, or delete "+l.StateFile()+" and the data directory")
	// Create the data only if the setup state file says that this step is still due. A missing data
	// directory may instead mean a lost disk, and new data would then start a second cluster.
	case phase == setup.NeedsData:
		return []step{checkFlags, checkStopped, createData}, nil
	case phase == setup.Complete && r.backup != "":
		return []step{checkFlags, checkStopped, checkRestored}, nil
	}
	return []step{checkFlags, checkStopped}, nil
}

func (r request) joinSteps(l setup.Layout, state *setup.State) ([]step, error) {
	switch phase := state.Phase(); {
	case phase == setup.Absent:
		return []step{receiveKeys}, nil
	case phase == setup.NeedsData:
		return nil, kv.WithNextStep(kv.Errorf(kv.Exists, "an interrupted command has begun to create the cluster %s; nothing was changed",
			state.Cluster), "repeat that 'concord init --start', or move away "+l.StateFile()+", "+l.KeysDir()+" and the data directory")
	case state.ClusterID != r.token.Cluster.String():
		return nil, kv.WithNextStep(kv.Errorf(kv.Exists, "this machine belongs to another cluster, %s with the ID %s; nothing was changed",
			state.Cluster, state.ClusterID), fmt.Sprintf("if that member is not needed any more, stop it, and move away its data, %s, %s and %s",
			l.StateFile(), l.KeysDir(), l.ProfileFile(state.Cluster)))
	case phase == setup.Complete && state.JoinToken != tokenDigest(r.token):
		return []step{checkFlags, checkStopped, renewKeys}, nil
	}
	return []step{checkFlags, checkStopped}, nil
}

// followRestore updates state.ClusterID from the join token if the cluster was restored from a
// backup and now has a new ID.
func (m *machine) followRestore(state *setup.State, token *invitation.Token) {
	if token == nil || state.Phase() != setup.Complete || state.ClusterID == token.Cluster.String() || m.readSettings(true) != nil {
		return
	}
	keys, _ := m.ReadKeys() // missing keys match no token
	authorities, _ := certs.ParseCertificates(keys.Authorities)
	sameKeys := slices.ContainsFunc(authorities, func(c *x509.Certificate) bool { return certs.PinOf(c) == certs.Pin(token.Pin) })
	stored := backup.ClusterOf(m.DataDir(m.savedDataDir(state), state.Cluster, m.savedSettings(state)["name"]))
	// Accept the join token's cluster ID if the data directory stores the same ID. If it stores
	// none, accept the ID if the token matches this machine's CA certificate.
	if stored == token.Cluster || stored == 0 && sameKeys {
		state.ClusterID = token.Cluster.String()
	}
}

// prepare runs the setup steps that must precede the start of the member. The request r determines
// the steps. The returned state is in the phase [setup.NeedsFiles] or [setup.Complete].
func (m *machine) prepare(ctx context.Context, r request) (*setup.State, error) {
	state, err := m.LoadState()
	if err != nil {
		return nil, err
	}
	m.followRestore(state, r.token)
	steps, err := r.steps(m.Layout, state)
	if err == nil {
		err = m.checkAddressFlags()
	}
	if err == nil {
		err = m.readSettings(state.Phase() == setup.Complete && !slices.Contains(steps, createCluster))
	}
	m.unchanged = err == nil && r.token != nil && m.serviceIsReady(ctx, state)
	if m.unchanged && slices.Contains(steps, renewKeys) {
		fmt.Fprintln(m.std.Err, "The member runs with the current keys, so the token was not used. "+
			"If no other machine needs the token, pass it to 'concord token revoke -'.")
		steps = slices.DeleteFunc(steps, func(s step) bool { return s == renewKeys })
	}
	for ; err == nil && len(steps) > 0; steps = steps[1:] {
		switch steps[0] {
		case checkFlags:
			err = m.checkFlags(state)
		case checkStopped:
			err = m.checkStopped(state)
		case checkRestored:
			err = m.checkRestored(state)
		case createCluster:
			state, err = m.createCluster(ctx, state, r)
		case createData:
			err = m.resumeData(ctx, state)
		case receiveKeys:
			state, err = m.receiveKeys(ctx, r.token)
		case renewKeys:
			err = m.renewKeys(ctx, state, r.token)
		}
	}
	return state, err
}
