package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/pflag"
)

// configuredLogLevel returns a function that rereads the log level. The command line and the
// environment take precedence over the settings file.
//
// Call it before loadSettings, which modifies the flag set.
func configuredLogLevel(flags *pflag.FlagSet, path string) func() (string, error) {
	if f := flags.Lookup("log-level"); f.Changed {
		level := f.Value.String()
		return func() (string, error) { return level, nil }
	}
	return func() (string, error) {
		settings := DefaultSettings()
		values, err := readSettings(path, settingKeys(&settings))
		level, _ := findSetting("log-level", values, path)
		return cmp.Or(level, "info"), err
	}
}

// reload applies the configured log level, and validates the certificate files and the cluster
// secret.
func (s *Settings) reload(level *slog.LevelVar) error {
	text, err := s.Log.configured()
	if err == nil && level.UnmarshalText([]byte(text)) != nil {
		err = fmt.Errorf("invalid value %q for log-level: must be debug, info, warn or error", text)
	}
	// Read the certificates and the cluster secret only to show errors to the operator at once. The
	// member reloads these files by itself.
	quiet := slog.New(slog.DiscardHandler)
	_, clients := s.TLS.server(quiet, s.certificateHosts())
	_, peers := s.TLS.peers(quiet)
	files := Cluster{SecretFile: s.secretFile()}
	return errors.Join(err, clients, peers, files.ReadSecret(s.Env))
}
