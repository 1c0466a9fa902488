package cmdutil

import (
	"errors"

	"github.com/spf13/pflag"
)

// RejectRepeated makes flags accept only one value. It is for flags that select keys, files or directories: if a second
// value replaced the first, a command would ignore data that the user has named, and 'concord apply --prune' would even
// delete them. For all other flags the last value is used, so that an alias can set defaults.
func RejectRepeated(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		f := flags.Lookup(name)
		f.Value = &singleValue{Value: f.Value, flag: f}
	}
}

// ErrRepeated is the error for a flag with two different values. Its message is printed after the name of
// the flag. The message omits the values, because a URL can contain a password.
var ErrRepeated = errors.New("accepts only one value, but has two different values; nothing was done")

// singleValue is a flag value that cannot be replaced with a different value.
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
