package daemon

import (
	"cmp"
	"io"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/sys/posix"
)

// ForProgram returns the checked settings of a member that runs inside an application. values
// contains the settings from the code of the application, by name. Like flags, they take precedence
// over the environment and the settings file.
func ForProgram(values map[string]string) (Settings, error) {
	s := DefaultSettings()
	s.embedded = true
	s.Cluster.secretInCode = values["secret"] != ""
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	s.AddFlags(flags)
	file := flags.String("config", os.Getenv(envvar.Config), "")
	SetValueRules(flags)
	flagvalue.Prepare(flags)
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if flags.Lookup(name) == nil {
			return s, unknownSetting("unknown setting "+name, name, settingKeys(&s))
		}
		if err := setFromCode(flags.Lookup(name), values[name]); err != nil {
			return s, err
		}
	}
	if err := s.Load(flags, *file); err != nil {
		return s, err
	}
	if err := flagvalue.Check(flags, io.Discard); err != nil {
		return s, err
	}
	if err := s.checkSingleMember(); err != nil {
		return s, err
	}
	if err := s.Check(); err != nil {
		return s, err
	}
	s.makePathsAbsolute()
	return s, nil
}

func setFromCode(f *pflag.Flag, value string) error {
	if value == "" {
		return usererr.Usagef("the program has set an empty value for the setting %s; to use the default, omit the option", f.Name)
	}
	if err := f.Value.Set(value); err != nil {
		return usererr.Usagef("%w", flagvalue.InvalidValue("the setting "+f.Name, f, value, err))
	}
	f.Changed = true
	return nil
}

// emptyVariables returns the variables of settings that are defined but empty, as after a template
// with an unset value. They are no error, because deployments use them to select the default.
func emptyVariables(s *Settings) (names []string) {
	for _, setting := range slices.Sorted(maps.Keys(settingKeys(s))) {
		name := envvar.OfSetting(setting)
		if value, defined := os.LookupEnv(name); defined && value == "" {
			names = append(names, name)
		}
	}
	return names
}

// checkSingleMember detects incomplete cluster settings, such as a cluster secret without --cluster
// or --peers. Without this error, each process of the application would silently run its own
// separate store.
func (s *Settings) checkSingleMember() error {
	if s.Cluster.Name != "" || len(s.Peers.All) > 0 {
		return nil
	}
	for _, setting := range []string{"cluster", "peers"} {
		if _, defined := os.LookupEnv(envvar.OfSetting(setting)); defined {
			return usererr.Usagef("the environment variable %s is empty; for a single store, remove it", envvar.OfSetting(setting))
		}
	}
	if s.Cluster.Secret != "" || s.Cluster.SecretFile != "" {
		return usererr.Usagef("a cluster secret is set, but neither --cluster nor --peers")
	}
	return nil
}

// makePathsAbsolute resolves all relative paths in the settings, because the application can change
// its working directory later.
func (s *Settings) makePathsAbsolute() {
	if !destination.IsURL(s.Backups.To) {
		s.Backups.To = posix.AbsPath(s.Backups.To)
	}
	for _, path := range []*string{
		&s.DataDir, &s.dataBase, &s.Cluster.SecretFile, &s.Cluster.JoinFile, &s.Auth.RootTokenFile, &s.Auth.IssuerSecretsDir,
		&s.TLS.Cert, &s.TLS.Key, &s.TLS.ClientCA, &s.TLS.Authority, &s.TLS.PublicCert, &s.TLS.PublicKey,
		&s.TLS.PeerCert, &s.TLS.PeerKey, &s.TLS.PeerCA, &s.Backups.CA, &s.Backups.Credentials,
	} {
		*path = posix.AbsPath(*path)
	}
	tokenOptions := strings.Split(s.Auth.Token, ",")
	for i, option := range tokenOptions {
		if name, path, _ := strings.Cut(option, "="); name == "priv-key" || name == "pub-key" {
			tokenOptions[i] = name + "=" + posix.AbsPath(path)
		}
	}
	s.Auth.Token = strings.Join(tokenOptions, ",")
}

// Locate returns the name and the data directory with which the member would start. It opens no
// port.
func (s Settings) Locate() (name, dir string, err error) {
	s.Cluster.findPorts = false
	if err := s.findMember(slog.New(slog.DiscardHandler)); err != nil {
		return "", "", err
	}
	host, err := HostName()
	return cmp.Or(s.Name, host), s.DataDir, err
}
