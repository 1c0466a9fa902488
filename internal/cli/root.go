package cli

import (
	"cmp"
	"os"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/auth"
	"github.com/concord-kv/concord/internal/cli/backup"
	"github.com/concord-kv/concord/internal/cli/benchmark"
	"github.com/concord-kv/concord/internal/cli/cluster"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/config"
	"github.com/concord-kv/concord/internal/cli/coordination"
	"github.com/concord-kv/concord/internal/cli/etcd"
	"github.com/concord-kv/concord/internal/cli/history"
	"github.com/concord-kv/concord/internal/cli/keys"
	"github.com/concord-kv/concord/internal/cli/machine"
	"github.com/concord-kv/concord/internal/cli/pod"
	"github.com/concord-kv/concord/internal/cli/profiles"
	"github.com/concord-kv/concord/internal/cli/serve"
	"github.com/concord-kv/concord/internal/cli/tls"
	"github.com/concord-kv/concord/internal/input/flagvalue"
)

//go:generate go test -run TestReference . -update

const rootHelp = `Concord is a strongly consistent key-value store for coordination,
configuration and service discovery. It supports the etcd v3 API.`

// NewRootCommand returns the command concord with all its subcommands.
func NewRootCommand(std cmdutil.Streams) *cobra.Command { return newRootFor(nil, std) }

// newRootFor builds the root command 'concord' for running with args. It may leave out subcommands
// that args does not need.
func newRootFor(args []string, std cmdutil.Streams) *cobra.Command {
	root := cmdutil.NewGroup("concord", "A strongly consistent key-value store", rootHelp)
	root.SilenceErrors, root.SilenceUsage, root.Version = true, true, concord.Version
	root.Example = "  concord dev\n  concord put greeting hello\n  concord get greeting\n  concord watch --prefix svc/" // for the man page
	root.SetIn(std.In)
	root.SetOut(std.Out)
	root.SetErr(std.Err)
	root.SetFlagErrorFunc(flagError)
	root.SetUsageFunc(withFirstPage(cmdutil.UsageFunc(root.UsageFunc())))
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if cmd.Flags().Lookup("endpoints") != nil {
			warnOfEmptyTarget(std.Err, cmd.Flags())
			if err := checkClientEnv(os.Environ()); err != nil {
				return err
			}
		}
		return cmp.Or(cmdutil.CheckOutputFlag(cmd), flagvalue.Check(cmd.Flags(), std.Err))
	}
	addCommands(root, args, std)
	rejectUnknownTopics(root)
	cmdutil.ApplyProperties(root)
	checkArgs(root)
	addCompletion(root)
	return root
}

// addCommands adds the top-level commands to root, grouped for the help text. It stops as soon as
// it has added the command named args[0]. Building all commands would take a quarter of the startup
// time.
func addCommands(root *cobra.Command, args []string, std cmdutil.Streams) {
	type constructors = []func(cmdutil.Streams) *cobra.Command
	for _, group := range []struct {
		title    string
		commands constructors
	}{
		{"Keys:", constructors{
			keys.NewGetCommand, keys.NewPutCommand, keys.NewDelCommand, keys.NewListCommand, keys.NewDiskUsageCommand,
			keys.NewTxnCommand, keys.NewFindCommand, keys.NewWatchCommand, keys.NewWaitCommand,
		}},
		{"Copy, rename and compare:", constructors{config.NewCopyCommand, config.NewMoveCommand}},
		{"Coordination:", constructors{
			keys.NewLeaseCommand, coordination.NewLockCommand, coordination.NewElectCommand, coordination.NewQueueCommand,
		}},
		{"History and undo:", constructors{
			history.NewHistoryCommand, history.NewDiffCommand, history.NewBlameCommand, history.NewUndoCommand,
			history.NewAuditCommand, history.NewPurgeCommand,
		}},
		{"Configuration:", constructors{
			config.NewApplyCommand, config.NewDumpCommand, config.NewLoadCommand, config.NewEditCommand, config.NewRunCommand,
			config.NewTemplateCommand, config.NewSchemaCommand, config.NewReadersCommand,
		}},
		{"Service discovery:", constructors{coordination.NewServiceCommand, coordination.NewDNSCommand}},
		{"Start members:", constructors{
			machine.NewInitCommand, machine.NewJoinCommand,
			serve.NewServeCommand, tls.NewSecretCommand, tls.NewTLSCommand, serve.NewDevCommand,
			etcd.NewEtcdCommand, pod.NewPodCommand,
		}},
		{"Operate a cluster:", constructors{
			newClusterCommand, cluster.NewDoctorCommand, cluster.NewTopCommand, keys.NewQuotaCommand, cluster.NewLogLevelCommand,
			cluster.NewAlarmCommand, cluster.NewCompactCommand, benchmark.NewBenchCommand,
		}},
		{"Backup and import:", constructors{backup.NewBackupCommand, backup.NewCheckCommand, backup.NewImportCommand}},
		{"Authentication and permissions:", constructors{
			profiles.NewLoginCommand, auth.NewLogoutCommand, profiles.NewProfileCommand,
			auth.NewAuthCommand, auth.NewUserCommand, auth.NewRoleCommand, auth.NewTokenCommand, auth.NewIssuerCommand,
			auth.NewCanCommand,
		}},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, newCommand := range group.commands {
			cmd := newCommand(std)
			cmd.GroupID = group.title
			root.AddCommand(cmd)
			if len(args) > 0 && args[0] == cmd.Name() {
				return
			}
		}
	}
	root.AddCommand(newManualCommand(std), newVersionCommand(std), newCommandTreeCommand(std), cluster.NewDefragCommand(std))
	root.AddCommand(cmdutil.HelpTopics()...)
	root.AddCommand(newCommandsTopic())
}

func newClusterCommand(std cmdutil.Streams) *cobra.Command {
	cmd := cluster.NewClusterCommand(std)
	cmd.AddCommand(serve.NewDiscoverCommand(std), machine.NewInviteCommand(std), history.NewSettingsCommand(std))
	cmd.AddCommand(auth.NewTokenCommand(std)) // a second name for 'concord token'
	return cmd
}
