package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/cli/backupinput"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/setup/rotation"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// recommendedMembers is the size of the smallest cluster that keeps working when one member fails.
const recommendedMembers = 3

// maxClusterName is the maximum length of the name of a new cluster, in bytes.
const maxClusterName = 50

// runInitStart implements 'concord init --start'. dir is empty if systemd runs the member, and file
// is the value of --restore.
func runInitStart(ctx context.Context, std cmdutil.Streams, flags *pflag.FlagSet, dir, file string, source *backupsource.Options) error {
	if flags.Changed("ttl") || flags.Changed("bootstrap-expect") {
		return usererr.Usage(errors.New("--start cannot be combined with --ttl or --bootstrap-expect"),
			"Members renew their certificates, and join one by one. For five voters, run 'concord cluster autopilot --voters 5' later.")
	}
	m, err := newMachine(std, flags, dir, "concord init --start DIR")
	if err != nil {
		return err
	}
	if file != "" && file != "-" && !destination.IsURL(file) {
		if file, err = filepath.Abs(file); err != nil {
			return err
		}
	}
	m.source = source
	state, err := m.prepare(ctx, request{backup: file, selection: source.Selection()})
	if err != nil {
		return err
	}
	return m.start(ctx, state, func(ctx context.Context, member *started) error { return m.reportFirst(ctx, state, member) })
}

// createCluster creates the setup state and the data directory of the first member. old is the
// machine's previous setup state, if a backup is restored.
func (m *machine) createCluster(ctx context.Context, old *setup.State, r request) (*setup.State, error) {
	hasKeys, err := m.HasKeys()
	if err != nil {
		return nil, err
	}
	if hasKeys && r.backup == "" {
		return nil, setup.Occupied(m.KeysDir() + " contains the keys of a cluster")
	}
	p, err := m.plan(ctx)
	if err != nil {
		return nil, err
	}
	defer p.close()
	keys, err := m.firstKeys(hasKeys, p.Cluster.Name)
	if err != nil {
		return nil, err
	}
	state := &setup.State{Cluster: p.Cluster.Name, First: true, Backup: r.backup, Selection: r.selection}
	state.Pending = m.pending(p, keys, kv.NewSecretToken(), nil)
	state.Pending.NewKeys = !hasKeys
	if err := m.SaveState(state); err != nil {
		return nil, err
	}
	if err := m.createData(ctx, state); err != nil {
		if started, _ := backup.Started(m.DataDir(p.DataDir, state.Cluster, p.Name)); started {
			return nil, err // keep the state, so that a repeated command continues with this data
		}
		if old != nil {
			return nil, errors.Join(err, m.SaveState(old))
		}
		return nil, errors.Join(err, os.Remove(m.StateFile()))
	}
	return state, nil
}

// firstKeys returns the cluster secret and the certificate authority for a new cluster.
func (m *machine) firstKeys(saved bool, cluster string) (setup.Keys, error) {
	if err := profile.CheckName(cluster); err != nil || len(cluster) > maxClusterName {
		return setup.Keys{}, usererr.Usagef("invalid value %q for --cluster: use at most %d letters, digits and dashes",
			cluster, maxClusterName)
	}
	if saved {
		// Use the cluster secret and the CA that the operator has copied into the keys directory.
		return m.ReadKeys()
	}
	return setup.NewKeys(cluster, 1)
}

// createData initializes the data directory of a new one-member cluster, enables authentication,
// and saves the cluster ID. For this, it runs the member briefly without opening a port. After an
// interruption, createData can be called again.
func (m *machine) createData(ctx context.Context, state *setup.State) (err error) {
	dir := m.DataDir(state.Pending.DataDir, state.Cluster, state.Pending.Member)
	if err := m.MakeDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if started, err := backup.Started(dir); err != nil {
		return err
	} else if !started && state.Backup != "" {
		if err := m.restore(dir, state); err != nil {
			return err
		}
	}
	s := m.settings
	s.Name = state.Pending.Member
	opts, err := s.OfflineOptions()
	if err != nil {
		return err
	}
	node, err := concord.Open(ctx, dir, opts...)
	if err != nil {
		return err
	}
	err = enableAuth(ctx, node, state.Pending.Token, state.Pending.Member)
	state.ClusterID = node.Status().Cluster.String()
	if err = errors.Join(err, node.Close(), m.GiveToService(dir)); err != nil {
		return err
	}
	return m.SaveState(state)
}

// resumeData continues [machine.createData] after an interruption.
func (m *machine) resumeData(ctx context.Context, state *setup.State) error {
	dir := m.DataDir(state.Pending.DataDir, state.Cluster, state.Pending.Member)
	if err := backup.FinishRestore(dir); err != nil {
		return err
	}
	return m.createData(ctx, state)
}

func (m *machine) restore(dir string, state *setup.State) error {
	if err := setup.SetAsideIdentity(dir); err != nil {
		return err
	}
	saved := m.settings.File
	file := func(setting string) string {
		if saved[setting] == "" {
			return ""
		}
		return m.Resolve(saved[setting])
	}
	m.source.Settings = destination.Options{
		Endpoint: saved["backup-s3-endpoint"], Region: saved["backup-s3-region"],
		CAFile: file("backup-s3-ca"), CredentialsFile: file("backup-s3-credentials"),
	}
	m.source.Machine = &backupsource.Machine{KeysDir: m.KeysDir()}
	if keys := &state.Pending.Keys; !state.Pending.NewKeys {
		m.source.Machine.Secrets = rotation.Fingerprints(strings.Split(keys.Secrets, "\n"), "")
		m.source.Machine.Authorities = rotation.Fingerprints(nil, keys.Authorities)
		m.source.Machine.ReplaceSecret = func() error {
			keys.Secrets = secret.New()
			return m.SaveState(state)
		}
		if old, err := profile.Load(m.ProfileFile(state.Cluster)); err == nil && !rotation.Created(keys.Authorities) {
			m.source.Machine.Token = old.Token
		}
	}
	_, err := backupinput.Restore(m.std, m.source, state.Backup, dir, kv.Member{Name: state.Pending.Member})
	return err
}

// enableAuth enables authentication, and registers the given token with the role root. It also
// works on a restored cluster that already has users and tokens.
func enableAuth(ctx context.Context, node *concord.Node, token, member string) error {
	id, err := kv.ParseSecretToken(token)
	if err = cmp.Or(err, node.Ready(ctx)); err != nil {
		return err
	}
	if _, err := node.Bootstrap(ctx, id); err != nil {
		return err
	}
	// Name the token after the member. In a restored cluster that name may be taken, so fall back
	// to a name that includes the token's ID.
	for _, name := range []string{kv.MachineTokenPrefix + member, kv.MachineTokenPrefix + member + "-" + id.String()} {
		// Both iterations use the same token ID, so at most one token is created. If the ID exists,
		// CreateToken only records which machine the token belongs to.
		_, _, err := node.CreateToken(ctx, kv.NewAccessToken{ID: id, Name: name, Roles: []string{kv.RootName}, Machine: member})
		if err != nil && !errors.Is(err, kv.ErrTokenExists) {
			return err
		}
	}
	if err := node.EnsureRootToken(ctx, id); err != nil || node.Auth().Enabled {
		return err
	}
	_, err = node.EnableAuth(ctx)
	return err
}

// reportFirst prints the state of the cluster, and the command with which other machines join. It
// prints a join token only on a terminal, because other output is often saved in a log.
func (m *machine) reportFirst(ctx context.Context, state *setup.State, member *started) error {
	out, health, missing := m.std.Out, member.status.Health, recommendedMembers-len(member.status.Members)
	if health.Voters > 1 {
		_, err := fmt.Fprintf(out, "Started %s. Cluster %s: %s.\n%s", member.self.Name, state.Cluster, health.Summary, m.consoleText(member))
		return err
	}
	fmt.Fprintf(out, "Started %s. Cluster %s has 1 of %d voters and survives no failure.\n",
		member.self.Name, state.Cluster, recommendedMembers)
	fmt.Fprintf(out, "%sOpen %s, between the machines.\n", m.consoleText(member), portsText(member.settings))
	if missing < 1 {
		return nil
	}
	if !output.IsTerminal(out) {
		_, err := fmt.Fprintf(out, "To add machines, run: %s\n", m.command(fmt.Sprint("cluster invite --machines ", missing)))
		return err
	}
	token, err := invite(ctx, member.client, missing, defaultInviteTTL)
	if err != nil {
		return fmt.Errorf("create a join token: %w", err)
	}
	command := "sudo concord join "
	if !m.Service {
		command = "concord join --dir " + quote.Shell(filepath.Base(m.Dir)) + " "
	}
	_, err = fmt.Fprintf(out, "Run this on %s within 1 hour:\n\n  %s%s\n\n", machinesText(missing, "more "), command, token.Encode())
	return err
}

// consoleText returns the lines that explain how to open the web console, or "" if the member has
// none.
func (m *machine) consoleText(member *started) string {
	if member.settings.Web.NoConsole || len(member.self.ClientAddrs) == 0 {
		return ""
	}
	return fmt.Sprintf("Web console: https://%s/ (the browser warns, because the cluster has its own certificate authority)\n"+
		"To log in there, paste the output of: %s\n", member.self.ClientAddrs[0], m.command("token create --role root --ttl 12h"))
}

// command returns the shell command with which the user can run concord with args, using the client
// settings of this machine.
func (m *machine) command(args string) string {
	if m.Service {
		return "sudo concord " + args
	}
	return "concord " + args + " --profile " + quote.Shell(m.Dir)
}
