package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/internal/text/textfile"
)

// A settings struct has one field per setting. The tag `set` is the name of the setting:
// `set:"client-addr"` is the flag --client-addr, the key client-addr in the settings file, and the
// environment variable CONCORD_CLIENT_ADDR. The tag `usage` is the help text. The value of the
// field before loading is the default. A field without a tag can be a struct with more settings.

// addSettingFlags adds a flag for each field of the struct to which settings points.
func addSettingFlags(flags *pflag.FlagSet, settings any) {
	eachSetting(settings, func(name, usage string, field reflect.Value) {
		switch p := field.Addr().Interface().(type) {
		case *string:
			flags.StringVar(p, name, *p, usage)
		case *bool:
			flags.BoolVar(p, name, *p, usage)
		case *int:
			flags.IntVar(p, name, *p, usage)
		case *flagvalue.ByteSize:
			flags.Var(p, name, usage)
		case *time.Duration:
			flags.Var(duration.Flag(p, *p), name, usage)
		case *[]string:
			flags.StringSliceVar(p, name, *p, usage)
		default:
			panic(fmt.Sprintf("setting %s has the unsupported type %s", name, field.Type()))
		}
	})
}

func eachSetting(settings any, visit func(name, usage string, field reflect.Value)) {
	v := reflect.ValueOf(settings).Elem()
	for i := range v.NumField() {
		tag, field := v.Type().Field(i).Tag, v.Field(i)
		if name := tag.Get("set"); name != "" {
			visit(name, tag.Get("usage"), field)
		} else if field.Kind() == reflect.Struct {
			eachSetting(field.Addr().Interface(), visit)
		}
	}
}

// loadSettings fills in the settings that the command line omits, from environment variables or
// else from the settings file at path. An empty path means no file. It returns the values found in
// the file. It continues after the first error, because a report of that error to the other members
// needs the valid settings.
func loadSettings(flags *pflag.FlagSet, settings any, path string) (map[string]string, error) {
	names := settingKeys(settings)
	values, err := readSettings(path, names)
	err = cmp.Or(checkEnv(os.Environ(), names), err)
	eachSetting(settings, func(name, _ string, _ reflect.Value) {
		value, source := findSetting(name, values, path)
		if _, inFile := values[name]; inFile && value == "" && !flags.Changed(name) {
			flagvalue.MarkEmpty(flags, name)
		}
		if value != "" && !flags.Changed(name) {
			err = cmp.Or(err, setFlag(flags, name, value, source))
		}
	})
	return values, err
}

func setFlag(flags *pflag.FlagSet, name, value, source string) error {
	if name != "secret" {
		if err := CheckLiteral(value, source); err != nil {
			return err
		}
	}
	err := flags.Set(name, value)
	if err == nil {
		return nil
	}
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		err = invalid.Unwrap()
	}
	return usererr.Usagef("%w", WithInvalidSetting(flagvalue.InvalidValue(source, flags.Lookup(name), value, err), name))
}

// settingKeys returns the names of all settings.
func settingKeys(settings any) map[string]bool {
	names := map[string]bool{}
	eachSetting(settings, func(name, _ string, _ reflect.Value) { names[name] = true })
	return names
}

// findSetting returns a setting's value and origin. values contains the parsed settings file.
func findSetting(name string, values map[string]string, path string) (value, source string) {
	variable := envvar.OfSetting(name)
	if value := os.Getenv(variable); value != "" {
		return value, variable
	}
	if value := values[name]; value != "" {
		return value, "setting " + name + " in " + path
	}
	return "", ""
}

// CheckLiteral rejects a setting's value that contains unprocessed shell syntax, such as quotes or
// ~. This mistake is common in Docker environment files. The second argument says where the value
// was set.
func CheckLiteral(value, source string) error {
	first, size := utf8.DecodeRuneInString(value)
	last, _ := utf8.DecodeLastRuneInString(value[size:])
	var next string
	switch {
	case first == last && strings.ContainsRune(`"'`, first),
		strings.ContainsRune(textfile.TypographicQuotes, first) && strings.ContainsRune(textfile.TypographicQuotes, last):
		next = "remove the quotes, which are part of the value"
	case last == '\r':
		next = "it ends with a carriage return; save the file with the line ends of Unix"
	case strings.HasPrefix(value, "~/"):
		next = "only a shell replaces ~; write the complete path"
	default:
		return nil
	}
	if _, err := os.Stat(value); err == nil {
		return nil
	}
	err := usererr.Usagef("invalid value %s for %s: %s", strings.TrimSpace(value), source, next)
	name, _, _ := strings.Cut(strings.TrimPrefix(source, "setting "), " ")
	return WithPublicCause(err, "its setting "+name+" has an invalid value: "+next)
}

// unknownSetting returns an error that suggests a setting with similar spelling, if one exists.
func unknownSetting(text, unknown string, names map[string]bool) error {
	letters := func(s string) string { return strings.NewReplacer("-", "", "_", "").Replace(strings.ToLower(s)) }
	hint := "'concord serve --help' lists the flags. Each flag is also a setting."
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if letters(name) == letters(strings.TrimPrefix(unknown, envvar.Prefix)) {
			hint = "The name of the setting is " + name + ", or " + envvar.OfSetting(name) + " in the environment."
		}
	}
	return usererr.Usage(WithUnknownName(errors.New(text), unknown), hint)
}

// otherVariables matches the CONCORD_ environment variables that are allowed although they are not
// settings.
var otherVariables = regexp.MustCompile(`^CONCORD_(` + strings.Join([]string{
	// This prefix is reserved for clients.
	`CLIENT_TLS_[A-Z_]+`,
	// Kubernetes sets the following variables for a Service named concord; see kubernetes.io,
	// "Service", environment variables.
	`([A-Z0-9_]+_)?SERVICE_(HOST|PORT)(_[A-Z0-9_]+)?`,
	`([A-Z0-9_]+_)?PORT(_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?`,
}, "|") + `)$`)

// checkEnv rejects unknown CONCORD_ variables, so that a misspelled name is not silently ignored.
func checkEnv(environ []string, names map[string]bool) error {
	known := map[string]bool{}
	for name := range names {
		known[envvar.OfSetting(name)] = true
	}
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		if !strings.HasPrefix(name, envvar.Prefix) || value == "" || known[name] || envvar.Defined(name) || otherVariables.MatchString(name) {
			continue
		}
		return unknownSetting("unknown environment variable "+name, name, names)
	}
	return nil
}

func setSettingsGroup(flags *pflag.FlagSet, group string, settings ...any) {
	for _, s := range settings {
		eachSetting(s, func(name, _ string, _ reflect.Value) { flagvalue.SetGroup(group, flags.Lookup(name)) })
	}
}
