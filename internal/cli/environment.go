package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/spelling"
)

var clientVariables = []string{
	"CONCORD_ENDPOINTS", "CONCORD_USER", "CONCORD_PASSWORD", "CONCORD_TOKEN", "CONCORD_TOKEN_FILE",
	"CONCORD_CLIENT_TLS_CA", "CONCORD_CLIENT_TLS_CERT", "CONCORD_CLIENT_TLS_KEY", "CONCORD_CLIENT_TLS_SERVER_NAME",
}

// checkClientEnv rejects environment variables with a misspelled name. The command would ignore
// such a variable, and could therefore change the wrong cluster. Names with digits are accepted,
// because scripts may use them for their own variables.
func checkClientEnv(environ []string) error {
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		if value == "" || !strings.HasPrefix(name, "CONCORD_") || slices.Contains(clientVariables, name) ||
			strings.ContainsAny(name, "0123456789") {
			continue
		}
		for _, known := range clientVariables {
			if spelling.Distance(name, known) == 1 || sortedLetters(name) == sortedLetters(known) {
				return cmdutil.Usage(fmt.Errorf("unknown environment variable %s", name), "The name of the variable is "+known+".")
			}
		}
	}
	return nil
}
