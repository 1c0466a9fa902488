package flagvalue

import "github.com/spf13/pflag"

// The titles of the flag groups in the help. Flags without a group are printed under CommandFlags.
const (
	CommandFlags   = "Flags:"
	ClusterFlags   = "Cluster:"
	AccessFlags    = "TLS and access:"
	ServiceFlags   = "Service discovery:"
	BackupFlags    = "Scheduled backups:"
	LimitFlags     = "Limits:"
	TelemetryFlags = "Log, metrics and traces:"
)

const groupKey = "group"

// SetGroup selects the title under which the help prints f.
func SetGroup(group string, f *pflag.Flag) {
	if f.Annotations == nil {
		f.Annotations = map[string][]string{}
	}
	f.Annotations[groupKey] = []string{group}
}

// Group returns the title under which the help prints f.
func Group(f *pflag.Flag) string {
	if annotation := f.Annotations[groupKey]; annotation != nil {
		return annotation[0]
	}
	return CommandFlags
}
