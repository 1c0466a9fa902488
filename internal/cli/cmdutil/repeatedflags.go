package cmdutil

import (
	"errors"

	"github.com/spf13/pflag"
)

// RejectRepeated makes it an error to give one of the named flags a second value. Normally the last
// value wins, so that a shell alias can set defaults.
//
// Use it for flags that select keys, files or directories. A command would otherwise ignore the
// data that the first value names, and 'concord apply --prune' would even delete it.
func RejectRepeated(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		f := flags.Lookup(name)
		f.Value = &singleValue{Value: f.Value, flag: f}
	}
}

// ErrRepeated is the error for a flag with two different values. Its message is printed after the
// name of the flag. The message omits the values, because a URL can contain a password.
var ErrRepeated = errors.New("accepts only one value, but has two different values; nothing was done")

// singleValue wraps a command-line flag, so that giving the flag twice with different values is an
// error.
type singleValue struct {
	pflag.Value
	flag *pflag.Flag
	text string
}

func (v *singleValue) Set(text string) error {
	if v.flag.Changed && text != v.text {
		return ErrRepeated
	}
	v.text = text
	return v.Value.Set(text)
}
