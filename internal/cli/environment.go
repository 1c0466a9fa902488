package cli

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/spelling"
)

// checkClientEnv rejects environment variables with a misspelled name. The command would ignore
// such a variable, and could therefore change the wrong cluster. Names with digits are accepted,
// because scripts may use them for their own variables.
func checkClientEnv(environ []string) error {
	clientVariables := cmdutil.ClientVariables()
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		if value == "" || !strings.HasPrefix(name, envvar.Prefix) || slices.Contains(clientVariables, name) ||
			strings.ContainsAny(name, "0123456789") {
			continue
		}
		for _, known := range clientVariables {
			if spelling.Distance(name, known) == 1 || sortedLetters(name) == sortedLetters(known) {
				return usererr.Usage(fmt.Errorf("unknown environment variable %s", name), "The name of the variable is "+known+".")
			}
		}
	}
	return nil
}

// warnOfEmptyTarget prints a warning if CONCORD_ENDPOINTS or CONCORD_PROFILE is set but empty, and
// no other flag or variable selects the cluster.
func warnOfEmptyTarget(w io.Writer, flags *pflag.FlagSet) {
	names := []string{envvar.Endpoints, envvar.Profile}
	if flags.Changed("endpoints") || flags.Changed("profile") || os.Getenv(names[0])+os.Getenv(names[1]) != "" {
		return
	}
	for _, name := range names {
		if _, set := os.LookupEnv(name); set {
			fmt.Fprintf(w, "warning: %s is empty, so the command uses the default\n", name)
		}
	}
}
