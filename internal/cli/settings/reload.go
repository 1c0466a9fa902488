package settings

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/pflag"
)

// configuredLogLevel returns a function that reads the log level from the settings file at path
// again. If the level is set on the command line or in the environment, the function returns that
// level. Call configuredLogLevel before loadSettings, which changes flags.
func configuredLogLevel(flags *pflag.FlagSet, path string) func() (string, error) {
	if f := flags.Lookup("log-level"); f.Changed {
		level := f.Value.String()
		return func() (string, error) { return level, nil }
	}
	return func() (string, error) {
		settings := Default()
		values, err := readSettings(path, settingKeys(&settings))
		level, _ := findSetting("log-level", values, path)
		return cmp.Or(level, "info"), err
	}
}

// reload sets level to the configured log level. It also validates the certificate files and the
// cluster secret, so that the operator sees errors immediately. It does not apply them: the member
// loads these files automatically when they change.
func (s *Member) reload(level *slog.LevelVar) error {
	text, err := s.Log.configured()
	if err == nil && level.UnmarshalText([]byte(text)) != nil {
		err = fmt.Errorf("invalid value %q for log-level: must be debug, info, warn or error", text)
	}
	quiet := slog.New(slog.DiscardHandler)
	_, clients := s.TLS.server(quiet, s.certificateHosts())
	_, peers := s.TLS.peers(quiet)
	files := Cluster{SecretFile: s.secretFile()}
	return errors.Join(err, clients, peers, files.ReadSecret(s.Env))
}
