package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

// ReportFailedStart tells the other members that err has prevented the start, so that 'concord
// doctor' can name the cause. The settings may be invalid or incomplete.
func (s Settings) ReportFailedStart(ctx context.Context, err error) {
	hasOthers := s.Cluster.Name != "" || len(s.Peers.All) > 0
	if !hasOthers || member.WasReported(err) {
		return
	}
	if backup.InUse(s.usualDataDir()) {
		return // the member runs in another process, which also owns the key files
	}
	peerTLS, tlsErr := s.TLS.peerConfig(slog.New(slog.DiscardHandler))
	if tlsErr != nil {
		return
	}
	_ = s.openKeys() // the secret can be usable although other key files are not
	cfg := member.Config{
		Dir: s.usualDataDir(), PeerTLS: peerTLS,
		Cluster: member.ClusterConfig{Name: s.Cluster.Name, Secret: s.Cluster.Secret, SecretFile: s.secretFile()},
	}
	member.ReportFailedStart(member.WithRelease(ctx, os.Getenv(process.ReleaseVariable)), cfg, s.publicCause(err))
}

// usualDataDir returns the data directory for settings that have not passed their check.
func (s *Settings) usualDataDir() string {
	defaultName := "n1"
	if s.Cluster.Name != "" {
		defaultName, _ = HostName() // without it, the directory has no record
	}
	return cmp.Or(s.DataDir, filepath.Join(dataBases[s.Env], s.Cluster.Name, cmp.Or(s.Name, defaultName)))
}

// unknownNameError is the error for an unknown setting or environment variable.
type unknownNameError struct {
	error
	name string
}

// likeSettingName does not match a secret that was pasted in place of a name.
var likeSettingName = regexp.MustCompile(`^([-_a-z]{1,30}|[_A-Z]{1,30})$`)

// certificateFaults contains parts of the errors of package tls, which have no type.
var certificateFaults = []string{
	"private key does not match public key", "private key type does not match public key type",
	"failed to find any PEM data", "failed to parse private key",
}

// publicCause describes err by the names of settings, a file mode and constant texts. The message
// itself can quote a secret.
func (s *Settings) publicCause(err error) string {
	if unknown, ok := errors.AsType[*unknownNameError](err); ok && likeSettingName.MatchString(unknown.name) {
		return "its settings have the unknown name " + unknown.name
	}
	cause := "it cannot use its settings"
	if names := s.mentionedIn(err.Error()); len(names) > 0 {
		cause = "it cannot use its setting " + strings.Join(names, " or ")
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

// mentionedIn returns the settings whose name, file or address a message contains.
func (s *Settings) mentionedIn(message string) (names []string) {
	words := strings.Fields(strings.ReplaceAll(message, "setting ", "--"))
	for i := range words {
		words[i] = strings.TrimRight(strings.TrimLeft(words[i], `("`), `"):;,`)
	}
	eachSetting(s, func(name, _ string, field reflect.Value) {
		hasName := slices.Contains(words, "--"+name) || slices.Contains(words, envvar.OfSetting(name))
		value, _ := field.Interface().(string)
		hasPlace := strings.ContainsAny(value, `/\.:`) && slices.Contains(words, value)
		if hasName || hasPlace {
			names = append(names, name)
		}
	})
	return names
}
