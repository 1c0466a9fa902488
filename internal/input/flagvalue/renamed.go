package flagvalue

import "github.com/spf13/pflag"

// RenamedFlags maps old flag names, which still work but are not in the help, to the current names.
var RenamedFlags = map[string]string{
	"expect": "bootstrap-expect", "level": "consistency", "slow-reader": "slow-reader-timeout", "slow-request": "slow-request-threshold",
}

// NormalizeFlagName returns the current name of a flag. It is the normalization function of all
// commands.
func NormalizeFlagName(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	if current := RenamedFlags[name]; current != "" {
		name = current
	}
	return pflag.NormalizedName(name)
}
