package clierr

import (
	"errors"
	"fmt"
	"strings"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/kv"
)

// IsOtherCluster reports whether a member has another cluster ID than the profile. gRPC passes on only the text of this error.
func IsOtherCluster(err error) bool {
	return strings.Contains(err.Error(), "belongs to another cluster")
}

// ProfileError adds the name of a profile to err. It replaces hints whose flags or variables would turn the profile off.
func ProfileError(name string, err error) error {
	named, flag := fmt.Errorf("profile %s: %w", name, err), "--profile "+output.ShellQuote(name)
	switch text, hint := err.Error(), HintFor(err); {
	case errors.As(err, new(*hintedError)):
		return named
	case errors.Is(err, kv.ErrInvalidAuthToken):
		return WithHint(named, "The token was revoked or has expired. Run 'concord login' with a new code of 'concord token create --login'.")
	case hint == credentialsHint:
		return WithHint(named, "'concord can' checks the permissions of the profile. For other credentials, add "+flag+
			" and --token-file FILE or --user NAME, or save another profile with 'concord login'.")
	case kv.CodeOf(err) != kv.Unavailable:
		return named
	case IsOtherCluster(err):
		return WithHint(named, "If the cluster was restored from a backup, run 'concord login --refresh "+flag+"'.")
	case strings.Contains(text, "signed by unknown authority"):
		return WithHint(named, "Another cluster has this address, or the authority was replaced. Run 'concord login' with a new code, "+
			"or 'concord login --refresh "+flag+" --tls-ca FILE' with the new ca.pem.")
	case strings.Contains(text, "certificate has expired"):
		return WithHint(named, "Check the clocks of this machine and of the members. If they are correct, the certificate "+
			"or its authority has expired, and must be replaced.")
	case hint == noResponseHint, hint == startingHint: // other members can refuse connections
		return named
	case hint == noMemberHint, strings.Contains(text, "connection refused"), strings.Contains(text, "no connection before the timeout"):
		return WithHint(named, "Check that the members are running. If their addresses have changed, run "+
			"'concord login --refresh "+flag+" --endpoints ADDRESS'.")
	}
	return named
}
