package flagvalue

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/config/keyfiles"
	"github.com/concord-kv/concord/internal/input/usererr"
)

// Policy defines what a command does if the user explicitly sets a flag to "" or 0. Without a
// check, such a flag would look as if it were not set.
type Policy string

// The policies.
const (
	Accept Policy = "accept" // the value has its own meaning, or the command checks it
	Warn   Policy = "warn"   // the value selects the default; scripts for 0.8.0 may rely on that
	Reject Policy = "reject"
)

// The annotations of a flag.
const onEmpty, onZero, wasEmpty, writtenPath = "concord-on-empty", "concord-on-zero", "concord-was-empty", "concord-written-path"

// OnEmpty sets the [Policy] that applies if one of the named flags has an empty value. The default
// is [Reject], because an empty value usually comes from an unset shell variable.
func OnEmpty(flags *pflag.FlagSet, p Policy, names ...string) {
	annotate(flags, onEmpty, string(p), names)
}

// OnZero sets the [Policy] that applies if one of the named flags is set to the number or
// duration 0. The default is [Accept].
func OnZero(flags *pflag.FlagSet, p Policy, names ...string) {
	annotate(flags, onZero, string(p), names)
}

// MarkEmpty records that a settings file has an empty value for a flag. [Check] then prints a
// warning.
func MarkEmpty(flags *pflag.FlagSet, name string) {
	OnEmpty(flags, Warn, name)
	annotate(flags, wasEmpty, "true", []string{name})
}

// WritesPath marks the named flags as output paths. Their values are then validated with
// [CheckPath].
func WritesPath(flags *pflag.FlagSet, names ...string) { annotate(flags, writtenPath, "true", names) }

func annotate(flags *pflag.FlagSet, key, value string, names []string) {
	for _, name := range names {
		if err := flags.SetAnnotation(name, key, []string{value}); err != nil {
			panic(err)
		}
	}
}

// Prepare replaces pflag's implementations of list flags and integer flags with stricter ones. Call
// it before the command line is parsed. Otherwise a list flag would silently drop an empty value,
// and an integer flag would read 010 as the octal number 8.
func Prepare(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if l, ok := f.Value.(list); ok {
			f.Value = recordingList{l, func() { annotate(flags, wasEmpty, "true", []string{f.Name}) }}
			f.DefValue = strings.TrimPrefix(f.DefValue, "[]") // the help omits "[]" only for the types of pflag
		} else if kind := f.Value.Type(); kind == "int" || kind == "int64" {
			f.Value = decimal{f.Value}
		}
	})
}

type decimal struct{ pflag.Value }

func (d decimal) Set(text string) error {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		text = strconv.FormatInt(n, 10)
	}
	return d.Value.Set(text)
}

// WarnIfReplaced prints a warning if a second value replaces the first. Use it for a flag that
// users may repeat in the belief that all values apply.
func WarnIfReplaced(f *pflag.Flag, warnings io.Writer) { f.Value = lastValue{f.Value, f, warnings} }

type lastValue struct {
	pflag.Value
	flag     *pflag.Flag
	warnings io.Writer
}

func (v lastValue) Set(text string) error {
	if v.flag.Changed && text != v.String() {
		fmt.Fprintf(v.warnings, "warning: --%s has several values; only the last one is used\n", v.flag.Name)
	}
	return v.Value.Set(text)
}

type list interface {
	pflag.Value
	pflag.SliceValue
}

type recordingList struct {
	list
	record func()
}

func (l recordingList) Set(text string) error {
	if text == "" {
		l.record()
	}
	return l.list.Set(text)
}

// Check applies each flag's [Policy] for empty and zero values to the flags that the user has set.
// If Check is called again, it does not repeat its warnings.
func Check(flags *pflag.FlagSet, warnings io.Writer) (err error) {
	flags.VisitAll(func(f *pflag.Flag) { err = cmp.Or(err, check(f, warnings)) })
	return err
}

func check(f *pflag.Flag, warnings io.Writer) error {
	policy := func(key string) Policy { return Policy(strings.Join(f.Annotations[key], "")) }
	text := f.Value.String()
	switch {
	case f.Annotations[wasEmpty] != nil, f.Changed && text == "" && f.Value.Type() == "string":
		switch policy(onEmpty) {
		case Accept:
		case Warn:
			fmt.Fprintf(warnings, "warning: the value of --%s is empty, so it is not used; check that its variable is set\n", f.Name)
			f.Annotations[onEmpty] = []string{string(Accept)}
		default:
			return usererr.Usage(fmt.Errorf("empty value for --%s; nothing was done", f.Name),
				"Check that the variable in the command is set. To use the default, omit the flag.")
		}
	case !f.Changed:
	case f.Annotations[writtenPath] != nil:
		return CheckPath(text)
	case text != "0" && text != "0s":
	case policy(onZero) == Reject:
		return usererr.Usagef("invalid value 0 for --%s: must be positive; to use the default, omit the flag", f.Name)
	case policy(onZero) == Warn:
		fmt.Fprintf(warnings, "warning: the value 0 of --%s selects the default\n", f.Name)
		delete(f.Annotations, onZero)
	}
	return nil
}

// CheckPath returns a usage error if path is in a directory that 'concord run --files' manages,
// because that command deletes all other files in its directory.
func CheckPath(path string) error {
	if err := keyfiles.CheckOutside(path); err != nil {
		return usererr.Usage(err, "Specify another path.")
	}
	return nil
}
