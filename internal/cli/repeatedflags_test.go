package cli

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
)

// Each flag with one text value must be in one of these lists, as "FLAG" or as "COMMAND --FLAG".
var (
	acceptOneValue = strings.Split("allow,archive,add-prefix,key,author,prefix,to,compare,where,until,with-lock,apply --name,file,files,dir,data-dir,config,join-file,secret-file,"+
		"root-token-file,token-file,tls-ca,tls-cert,tls-key,tls-client-ca,peer-tls-ca,peer-tls-cert,peer-tls-key,"+
		"jwt-source,issuer,audience,issuer-ca,keys-url,series,after,position-file,backup-to,cluster-id,s3-ca,s3-credentials,etcd-cacert,etcd-cert,etcd-key,profile,restore,cache,schema,ready,in-turn,concord run --check,template --check,template --reload", ",")
	combineValues = []string{"apply --file", "run --prefix"}
	useLastValue  = strings.Fields(`address at auth-token check client-addr cluster consistency dns-addr from endpoints
		endpoint-order env zone leader-zone
		compare-user etcd-user exec format gossip-addr id log-format log-level memory-limit metrics-addr metrics-endpoint metrics-protocol name
		mode message on-lost order output owner peer-addr rate-limit s3-endpoint s3-region secret separator signal sort tls-min-version tls-server-name token trace-endpoint
		trace-protocol trace-sample user value
		interval keep-all report search secret-name tls-name ca-name previous-name
		check-method check-server-name datacenter dns-datacenter left-delimiter right-delimiter reason`)
)

func TestRepeatedFlags(t *testing.T) {
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if kind := f.Value.Type(); kind == "string" || kind == "NAME" {
				checkRepeatedFlag(t, cmd, f)
			}
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(NewRootCommand(cmdutil.Streams{Err: io.Discard}))
}

func checkRepeatedFlag(t *testing.T, cmd *cobra.Command, f *pflag.Flag) {
	t.Helper()
	flag, name := "--"+f.Name, cmd.CommandPath()+" --"+f.Name
	if err := cmd.Flags().Parse([]string{flag, "first", flag, "first"}); err != nil {
		t.Errorf("%s twice with the same value: %v", name, err)
	}
	err := cmd.Flags().Parse([]string{flag, "first", flag, "second"})
	// The Helm chart appends the operator's flags to its own, so that they replace them.
	replacesSetting := cmd.Name() == "serve" && f.Name != "config" && f.Name != "backup-to"
	switch {
	case replacesSetting:
		if err != nil || f.Value.String() != "second" {
			t.Errorf("%s with two values: got %q and the error %v, want the last value", name, f.Value, err)
		}
	case slices.Contains(combineValues, cmd.Name()+" "+flag):
		if err != nil || f.Value.String() != "first,second" {
			t.Errorf("%s with two values: got %q and the error %v, want both", name, f.Value, err)
		}
	case slices.Contains(acceptOneValue, f.Name) || slices.Contains(acceptOneValue, name) || slices.Contains(acceptOneValue, cmd.Name()+" "+flag):
		if err == nil || !strings.Contains(err.Error(), "only one value") {
			t.Errorf("%s with two values: got the error %v, want a rejection", name, err)
		}
	case slices.Contains(useLastValue, f.Name):
		if err != nil || f.Value.String() != "second" {
			t.Errorf("%s with two values: got %q and the error %v, want the last value", name, f.Value, err)
		}
	default:
		t.Errorf("%s is new: add it to acceptOneValue and cmdutil.SingleValue if it selects keys or files, otherwise to useLastValue", name)
	}
}
