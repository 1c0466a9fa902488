package cli

import (
	"errors"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/flagvalue"
)

// selectingFlags are the flags that select keys, files or directories. If a second value replaced
// the first, a command would ignore data that the user has named: 'concord apply --prune' would even
// delete them. For all other flags the last value is used, so that an alias can set defaults.
var selectingFlags = []string{
	"key", "author", "prefix", "to", "compare", "where", "until", "with-lock",
	"file", "files", "dir", "data-dir", "config", "join-file", "secret-file", "root-token-file", "token-file",
	"tls-ca", "tls-cert", "tls-key", "tls-client-ca", "peer-tls-ca", "peer-tls-cert", "peer-tls-key",
	"cluster-id", "s3-ca", "s3-credentials",
	"etcd-cacert", "etcd-cert", "etcd-key", "profile", "restore",
}

// rejectRepeatedFlags makes cmd and its subcommands accept only one value for each selecting flag.
func rejectRepeatedFlags(cmd *cobra.Command) {
	flagvalue.RecordEmpty(cmd.Flags())
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		_, isList := f.Value.(pflag.SliceValue)
		if !isList && f.Value.Type() != "bool" && isSelecting(cmd.Name(), f.Name) {
			f.Value = &singleValue{Value: f.Value, flag: f}
		}
	})
	for _, sub := range cmd.Commands() {
		rejectRepeatedFlags(sub)
	}
}

func isSelecting(command, flag string) bool {
	switch {
	case command == "apply" && flag == "name": // it selects the keys to prune
		return true
	case command == "template" && (flag == "check" || flag == "reload"): // the user expects both commands to run
		return true
	case command == "serve": // the Helm chart lets an operator replace a setting with a second flag
		return flag == "config" || flag == "backup-to"
	}
	return slices.Contains(selectingFlags, flag)
}

// errRepeated follows the name of the flag. The message contains no value, because a URL can contain a password.
var errRepeated = errors.New("accepts only one value, but has two different values; nothing was done")

// singleValue is a flag value that cannot be replaced with a different value.
type singleValue struct {
	pflag.Value
	flag *pflag.Flag
	text string
}

func (v *singleValue) Set(text string) error {
	if v.flag.Changed && text != v.text {
		return errRepeated
	}
	v.text = text
	return v.Value.Set(text)
}
