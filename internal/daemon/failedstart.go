package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

// ReportFailedStart tells the other members that err has prevented the start, so that 'concord
// doctor' can name the cause. The settings may be invalid or incomplete.
func (s Settings) ReportFailedStart(ctx context.Context, err error) {
	hasOthers := s.Cluster.Name != "" || len(s.Peers.All) > 0
	if !hasOthers || member.WasReported(err) {
		return
	}
	peerTLS, tlsErr := s.TLS.peerConfig(slog.New(slog.DiscardHandler))
	if tlsErr != nil {
		return
	}
	cfg := member.Config{
		Name: s.usualName(), Dir: s.usualDataDir(), PeerTLS: peerTLS,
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
	member.ReportFailedStart(member.WithRelease(ctx, os.Getenv(process.ReleaseVariable)), cfg, cause)
}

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
	return WithPublicCause(err, "its setting "+name+" has an invalid value")
}

// withInvalidFile marks an error of the YAML parser.
func withInvalidFile(err error) error {
	cause := "it cannot parse its settings file"
	if line := lineNumber.FindString(err.Error()); line != "" {
		cause += " at " + line
	}
	return WithPublicCause(err, cause)
}

var (
	lineNumber = regexp.MustCompile(`\bline \d{1,5}\b`)
	formatVerb = regexp.MustCompile(`%[a-z%]`)
)

// likeSettingName does not match a secret that was pasted in place of a name.
var likeSettingName = regexp.MustCompile(`^([-_a-z]{1,30}|(CONCORD_)?[_A-Z]{1,30}|experimental-[-a-z]{1,50})$`)

// certificateFaults contains parts of the errors of package tls, which have no type.
var certificateFaults = []string{
	"private key does not match public key", "private key type does not match public key type",
	"failed to find any PEM data", "failed to parse private key", "found a certificate rather than a key",
	"PEM inputs may have been switched", `failed to find "CERTIFICATE" PEM block`, "failed to find PEM block",
}

func (s *Settings) publicCause(err error) string {
	values := map[string]string{}
	eachSetting(s, func(name, _ string, field reflect.Value) { values[name], _ = field.Interface().(string) })
	return PublicCause(err, values)
}

// PublicCause describes err by the names of settings, a file mode and constant texts. The message
// itself can quote a secret. settings contains the value of each setting.
func PublicCause(err error, settings map[string]string) string {
	cause := "it cannot use its settings"
	if names := mentionedIn(err.Error(), settings); len(names) > 0 {
		cause = "it cannot use its setting " + strings.Join(names, " or ")
	}
	if public, ok := errors.AsType[*publicError](err); ok {
		cause = public.cause
	} else if rule := violatedRule(err); rule != "" {
		cause += ": " + rule
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		cause += ": " + errno.Error()
	}
	if exposed, ok := errors.AsType[*certs.ExposedError](err); ok {
		cause += fmt.Sprintf(": other users can access the file, which has mode %04o instead of 0600", exposed.Mode.Perm())
	}
	for _, fault := range certificateFaults {
		if strings.Contains(err.Error(), fault) {
			cause += ": " + fault
		}
	}
	return cause
}

// violatedRule returns the message of a usage error without its arguments, or "" if only they have
// the reason.
func violatedRule(err error) string {
	format := usererr.Format(err)
	if format == "%s" || strings.Contains(format, "%w") {
		return ""
	}
	return formatVerb.ReplaceAllStringFunc(format, func(verb string) string {
		if verb == "%%" {
			return "%"
		}
		return "…"
	})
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
