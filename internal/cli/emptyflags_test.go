package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/flagvalue"
)

// All other flags reject an empty value and 0, or warn of them. Entries are FLAG or COMMAND --FLAG.
var (
	emptyHasMeaning = strings.Split("message,reason,elect --value,create --prefix,apply --name,leader-zone", ",")
	// The command uses 0 as written, or rejects it with its own range. So do the flags whose help
	// has the words "0 means".
	zeroIsLiteral = strings.Split("ttl,timeout,if-rev,port,weight,nodes,machines,slots,wait,max-wait,once-per,grace,drain,random-delay,settle,"+
		"remember,retry-delay,max-retry-delay,interval,bump-revision,retention --time,retention --size,max-bytes,undo --rev,init --bootstrap-expect,"+
		"clients,connections,duration,keys,rounds,value-size,watches,backup-keep-daily,backup-keep-weekly,backup-keep-monthly,dns-ttl,"+
		"max-key-bytes,max-request-bytes,max-txn-ops,slow-request-threshold", ",")
	numberTypes = []string{"int", "int64", "float64", "number", "duration", "bytes", "revision"}
)

// TestEmptyFlags checks that no command treats an empty value or 0 as if the flag were omitted.
func TestEmptyFlags(t *testing.T) {
	for value, exceptions := range map[string][]string{"": emptyHasMeaning, "0": zeroIsLiteral} {
		var visit func(cmd *cobra.Command)
		visit = func(cmd *cobra.Command) {
			cmd.Flags().VisitAll(func(f *pflag.Flag) {
				if slices.Contains(exceptions, f.Name) || slices.Contains(exceptions, cmd.Name()+" --"+f.Name) ||
					value == "0" && (!slices.Contains(numberTypes, f.Value.Type()) || strings.Contains(f.Usage, "0 means")) {
					return
				}
				var warning strings.Builder
				alone := pflag.NewFlagSet("", pflag.ContinueOnError)
				alone.AddFlag(f)
				if alone.Set(f.Name, value) == nil && flagvalue.Check(alone, &warning) == nil && warning.Len() == 0 {
					t.Errorf("%s --%s accepts %q: declare a policy with package flagvalue, or list the flag here", cmd.CommandPath(), f.Name, value)
				}
			})
			for _, sub := range cmd.Commands() {
				visit(sub)
			}
		}
		visit(NewRootCommand(cmdutil.Streams{}))
	}
}
