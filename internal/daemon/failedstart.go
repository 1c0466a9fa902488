package daemon

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/diagnosis/startnote"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/sys/redact"
)

// ReportFailedStart tells the other members that err has prevented the start, so that 'concord
// doctor' can name the cause. The settings may be invalid or incomplete.
func (s Settings) ReportFailedStart(ctx context.Context, err error) {
	hasOthers := s.Cluster.Name != "" || len(s.Peers.All) > 0
	if !s.embedded && ctx.Err() == nil {
		name := "" // the default name of a single member says nothing
		if hasOthers {
			name = s.usualName()
		}
		startnote.Write(name, s.usualDataDir(), s.ClientAddr, s.publicCause(err))
	}
	if !hasOthers || member.WasReported(err) {
		return
	}
	peerTLS, tlsErr := s.TLS.peerConfig(slog.New(slog.DiscardHandler))
	if tlsErr != nil {
		return
	}
	cfg := member.Config{
		Name: s.usualName(), Dir: s.usualDataDir(), PeerTLS: peerTLS, LeaveOnClose: s.Cluster.LeaveOnStop,
		Cluster: member.ClusterConfig{Name: s.Cluster.Name, Secret: s.Cluster.Secret, SecretFile: s.latestSecretFile()},
	}
	// Unchecked settings can name strangers, and only credentials tell them from members.
	if s.Cluster.Secret != "" || s.Cluster.SecretFile != "" || s.TLS.PeerCert != "" {
		cfg.Peers, _ = flagvalue.ParsePeers(s.Peers.All) // an invalid list names nobody
		cfg.Cluster.SeedAddrs = s.Cluster.Join
		cfg.Cluster.SeedDNS = s.Cluster.JoinDNS
	}
	cause := s.publicCause(err)
	if backup.InUse(cfg.Dir) {
		cause = "another process has locked its data directory, and " + cause
	}
	cfg.Host = process.PodHost()
	member.ReportFailedStart(ctx, cfg, cause)
}

// ReportIfStartHangs reports a failed start unless done is called soon. config is the settings
// file, if the start has yet to read it.
func (s Settings) ReportIfStartHangs(ctx context.Context, config string) (done func()) {
	const limit = 10 * time.Second
	ctx, cancel := context.WithCancel(ctx) // the start can resume during the report
	timer := time.AfterFunc(limit, func() {
		cause := "it has hung for " + limit.String() + " before it listens"
		err := context.DeadlineExceeded
		values := s.values()
		values["config"] = config
		for _, name := range slices.Sorted(maps.Keys(values)) {
			if namesFile.MatchString(name) && startnote.Blocks(values[name]) {
				cause += "; its setting " + name + " names a pipe, or a file that does not respond"
				if name == "secret-file" || strings.HasPrefix(name, "peer-tls") {
					err = member.MarkReported(err) // a report would take the key from the pipe
				}
			}
		}
		s.ReportFailedStart(ctx, WithPublicCause(err, cause))
	})
	return func() {
		timer.Stop()
		cancel()
	}
}

var namesFile = regexp.MustCompile(`^config$|-(file|dir|cert|key|ca)$`)

// latestSecretFile returns the secret file of the last key rotation, or else the configured one.
// Unlike openKeys, it writes nothing, because a running process may own the files.
func (s *Settings) latestSecretFile() string {
	if dir := s.installedKeysDir(); dir != "" {
		rotated := filepath.Join(profile.RotatedKeysDir(filepath.Dir(dir)), "secret")
		if _, err := os.Stat(rotated); err == nil {
			return rotated
		}
	}
	return s.Cluster.SecretFile
}

// nextStartFault checks the settings file, the certificates and the secret of a running member.
func (s *Settings) nextStartFault() string {
	if s.Log.configured == nil || s.embedded { // an application can change its working directory
		return ""
	}
	if err := s.reload(new(slog.LevelVar)); err != nil {
		return s.publicCause(err)
	}
	if name := s.changedIdentity(); name != "" {
		return "its settings file now has another value for " + name + "; unless that is intended, restore the previous file"
	}
	return ""
}

// changedIdentity returns a setting that selects the data of the member, and has changed in the
// settings file since the start, or "".
func (s *Settings) changedIdentity() string {
	if info, err := os.Stat(s.path); err != nil || !info.Mode().IsRegular() { // a pipe is empty by now
		return ""
	}
	current, err := readSettings(s.path, settingKeys(new(DefaultSettings())))
	if err != nil {
		return ""
	}
	for _, name := range []string{"cluster", "name", "data-dir"} {
		if current[name] != s.File[name] {
			return name
		}
	}
	return ""
}

// usualDataDir returns the data directory for settings that have not passed their check.
func (s *Settings) usualDataDir() string {
	return cmp.Or(s.DataDir, filepath.Join(dataBases[s.Env], s.Cluster.Name, s.usualName()))
}

func (s *Settings) usualName() string {
	defaultName := "n1"
	if s.Cluster.Name != "" {
		defaultName, _ = HostName() // without it, the directory has no record
	}
	return cmp.Or(s.Name, defaultName)
}

// publicError is an error with a description that contains no secret.
type publicError struct {
	error
	cause string
}

func (e *publicError) Unwrap() error { return e.error }

// WithPublicCause sets the result of [PublicCause] for err.
func WithPublicCause(err error, cause string) error { return &publicError{error: err, cause: cause} }

// WithUnknownName marks err as caused by an unknown flag, setting or environment variable.
func WithUnknownName(err error, name string) error {
	if !likeSettingName.MatchString(name) {
		return WithPublicCause(err, "its settings have an unknown name")
	}
	return WithPublicCause(err, "its settings have the unknown name "+name)
}

// WithInvalidSetting marks err as caused by the value of a setting.
func WithInvalidSetting(err error, name string) error {
	cause := "its setting " + name + " has an invalid value"
	if _, rule, found := strings.Cut(redact.Message(err), ": must be "); found {
		cause += ": it must be " + rule
	}
	return WithPublicCause(err, cause)
}

// withInvalidFile marks an error of the YAML parser.
func withInvalidFile(err error, names map[string]bool) error {
	cause := "it cannot parse its settings file"
	if line := lineNumber.FindString(err.Error()); line != "" {
		cause += " at " + line
	}
	if match := namedSetting.FindStringSubmatch(err.Error()); match != nil && names[match[1]] {
		cause += ", " + match[0]
	}
	if fault := fileFault.FindString(err.Error()); fault != "" {
		cause += ": " + fault
	}
	return WithPublicCause(err, cause)
}

var (
	lineNumber   = regexp.MustCompile(`\bline \d{1,5}\b`)
	namedSetting = regexp.MustCompile(`\bsetting ([-a-z0-9]+)`)
)

// fileFault matches the constant parts of the errors about a settings file. The rest can quote it.
var fileFault = regexp.MustCompile(`set twice|contains no settings|must be text or a list|starts with a tab|invisible character`)

// likeSettingName does not match a secret that was pasted in place of a name.
var likeSettingName = regexp.MustCompile(`^(` + strings.Join([]string{
	`([-_a-z]|s3){1,30}`,
	`(CONCORD_)?([_A-Z]|S3){1,30}`,
	`[a-z]{3,10}([A-Z][a-z]{2,10}){1,2}`,
	`experimental-[-a-z]{1,50}`,
}, "|") + `)$`)

func (s *Settings) publicCause(err error) string { return PublicCause(err, s.values()) }

func (s *Settings) values() map[string]string {
	values := map[string]string{}
	eachSetting(s, func(name, _ string, field reflect.Value) {
		switch value := field.Interface().(type) {
		case string:
			values[name] = value
		case []string:
			values[name] = strings.Join(value, ",")
		default:
			values[name] = ""
		}
	})
	return values
}

// PublicCause describes err without a secret, which the message itself can quote.
// settings contains the value of each setting.
func PublicCause(err error, settings map[string]string) string {
	if public, ok := errors.AsType[*publicError](err); ok {
		if errno, ok := errors.AsType[syscall.Errno](err); ok {
			return public.cause + ": " + errno.Error()
		}
		return public.cause
	}
	message := redact.Message(err, slices.Collect(maps.Values(settings))...)
	if member.WasReported(err) { // the settings have passed their check
		return message
	}
	cause := "it cannot use its settings"
	if names := mentionedIn(err.Error(), settings); len(names) > 0 {
		cause = "it cannot use its setting " + strings.Join(names, " or ")
	}
	return cause + ": " + message
}

// mentionedIn returns the settings whose name, file or address a message contains.
func mentionedIn(message string, settings map[string]string) (names []string) {
	words := strings.Fields(strings.NewReplacer("setting ", "--", "[", " [").Replace(message))
	for i := range words {
		words[i] = strings.TrimRight(strings.TrimLeft(words[i], `("`), `"):;,`)
	}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		hasName := slices.Contains(words, "--"+name) || slices.Contains(words, envvar.OfSetting(name))
		value := settings[name]
		hasPlace := strings.ContainsAny(value, `/\.:`) && slices.Contains(words, value)
		isCalledInvalid := strings.Contains(name, "-") && strings.Contains(message, "invalid "+strings.ReplaceAll(name, "-", " ")+" ")
		if hasName || hasPlace || isCalledInvalid {
			names = append(names, name)
		}
	}
	return names
}
