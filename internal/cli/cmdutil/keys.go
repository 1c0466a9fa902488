package cmdutil

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

// RangeFlags contains the flags that extend the argument KEY to a range of keys.
type RangeFlags struct {
	Prefix, FromKey bool
	To              string

	Flags *pflag.FlagSet // of the command
}

// AddFlags adds --prefix, --from-key and --to to cmd.
func (f *RangeFlags) AddFlags(cmd *cobra.Command) {
	f.Flags = cmd.Flags()
	f.Flags.BoolVar(&f.Prefix, "prefix", false, "select all keys that start with KEY")
	f.Flags.BoolVar(&f.FromKey, "from-key", false, "select KEY and all keys after it")
	f.Flags.StringVar(&f.To, "to", "", "select all keys from KEY up to this key, which is not included")
	RejectRepeated(f.Flags, "to")
}

// Range returns the fields Key and End of the [kv.Range] that the flags and args select. args
// contains the last arguments of the command, which start with KEY.
func (f *RangeFlags) Range(args []string) (key, end []byte, err error) {
	if err := CheckKeys(f.Flags, f.Flags.NArg()-len(args), f.Flags.NArg()); err != nil {
		return nil, nil, err
	}
	if len(args) > 1 { // etcdctl takes it for the end of a range, and users of other tools for a second key
		first, second := output.Printable([]byte(args[0])), output.Printable([]byte(args[1]))
		return nil, nil, usererr.Usage(fmt.Errorf("%s could be a second key, or the end of a range; nothing was done", second),
			fmt.Sprintf("Specify one key at a time. For all keys from %s up to, but without, %s, write --to before it.", first, second))
	}
	if err := CheckKey("value of --to", f.To); err != nil {
		return nil, nil, err
	}
	if f.To != "" {
		end = []byte(f.To)
	}
	return KeyRange([]byte(args[0]), end, f.Prefix, f.FromKey)
}

// RangeToDelete is like [RangeFlags.Range], but rejects an empty prefix unless the user gave --all.
// An unset shell variable could otherwise delete all keys.
func (f *RangeFlags) RangeToDelete(args []string, all bool) (key, end []byte, err error) {
	switch {
	case f.Prefix && args[0] == "" && !all:
		return nil, nil, ErrEmptyPrefix
	case f.To != "" && args[0] == "" && !all:
		return nil, nil, usererr.Usage(errors.New("an empty KEY selects all keys up to END; nothing was deleted"), emptyPrefixHint)
	case all && !f.Prefix && args[0] != "":
		return nil, nil, usererr.Usagef("--all cannot be combined with KEY; nothing was deleted")
	}
	return f.Range(args)
}

// ErrEmptyPrefix rejects a deletion with an empty prefix.
var ErrEmptyPrefix = usererr.Usage(
	errors.New("an empty prefix matches all keys; nothing was deleted"),
	emptyPrefixHint,
)

const emptyPrefixHint = "Check that the variable in the command is set. To delete all keys, specify --all."

// ErrEmptyGrant rejects a permission that starts at an empty key, as from an unset variable.
var ErrEmptyGrant = usererr.Usage(
	errors.New("an empty prefix or KEY would grant access from the first key on; nothing was granted"),
	"Check that the variable in the command is set. To grant access to all keys, specify --all.",
)

// KeyRange converts KEY and END and the flags --prefix and --from-key to the Key and End of a
// [kv.Range]. An empty key with one of these flags selects all keys.
func KeyRange(key, end []byte, prefix, fromKey bool) (first, last []byte, err error) {
	selections := 0
	for _, selected := range []bool{len(end) > 0, prefix, fromKey} {
		if selected {
			selections++
		}
	}
	if selections > 1 {
		return nil, nil, usererr.Usagef("--to, --prefix and --from-key cannot be combined")
	}
	switch {
	case len(end) > 0 && string(end) != "\x00" && bytes.Compare(end, key) <= 0:
		return nil, nil, usererr.Usagef("invalid range: END %q must sort after KEY %q", end, key)
	case prefix:
		end = kv.Prefix(key)
	case fromKey:
		end = []byte{0}
	}
	if len(key) == 0 && len(end) > 0 {
		key = []byte{0}
	}
	return key, end, nil
}

// CheckKeys calls CheckKey for each argument whose index is in the range [first, end). It skips the
// arguments after --, because these keys may start with any character.
func CheckKeys(flags *pflag.FlagSet, first, end int) error {
	if dash := flags.ArgsLenAtDash(); dash >= 0 {
		end = min(end, dash)
	}
	for i := first; i < end; i++ {
		if err := CheckKey("key", flags.Arg(i)); err != nil {
			return err
		}
	}
	return nil
}

// dashShapes are characters that look like a dash, but do not have the Unicode property Dash.
const dashShapes = "\u02d7\u2043\u23af\u2500\u2501\u2796"

// CheckKey returns an error if key starts with a dash, a typographic quote or an invisible
// character. Such a key is probably a misspelled flag, or has quotes that the shell did not remove.
// This can happen if a command is copied from a web page that displays -- as one dash.
func CheckKey(what, key string) error {
	first, _ := utf8.DecodeRuneInString(key)
	var start string
	switch {
	case unicode.Is(unicode.Dash, first) || strings.ContainsRune(dashShapes, first):
		start = fmt.Sprintf("the dash %c (%U)", first, first)
	case strings.ContainsRune(textfile.TypographicQuotes, first):
		start = fmt.Sprintf("the typographic quote %c (%U)", first, first)
	case first >= utf8.RuneSelf && (unicode.IsSpace(first) || unicode.Is(unicode.Cf, first)):
		start = fmt.Sprintf("the invisible character %U", first)
	default:
		return nil
	}
	return usererr.Usage(
		fmt.Errorf("invalid %s %q: it starts with %s; nothing was done", what, key, start),
		`Type flags with - or --, and quotes as " or '. If the key really starts with this character, write -- before the keys.`,
	)
}

// CheckNoPattern returns an error if a slash-separated segment of prefix ends with *. The * is not
// a wildcard, so a quota or schema with such a prefix would apply only to keys that contain this
// character.
func CheckNoPattern(prefix string) error {
	if !strings.Contains(prefix+"/", "*/") {
		return nil
	}
	return usererr.Usage(fmt.Errorf("the prefix %q would match only keys that contain the character *; nothing was changed", prefix),
		"A prefix is no pattern. Omit the * at its end, or run the command once for each prefix.")
}

// CheckNotEmpty rejects empty arguments, which often come from unset shell variables.
func CheckNotEmpty(name string, args []string) error {
	if slices.Contains(args, "") {
		return usererr.Usage(fmt.Errorf("invalid argument %s: it is empty; nothing was done", name),
			"Check that the variable in the command is set.")
	}
	return nil
}

// RangeText describes the range from key to end.
func RangeText(key, end []byte) string {
	switch {
	case kv.FromKey(end) && len(key) == 0, kv.FromKey(end) && kv.FromKey(key):
		return "all keys"
	case kv.FromKey(end):
		return output.Printable(key) + " and all keys after it"
	case len(end) == 0:
		return output.Printable(key)
	case string(kv.Prefix(key)) == string(end):
		return output.Printable(key) + "*"
	}
	return output.Printable(key) + " up to " + output.Printable(end)
}

// NameDeniedRead adds the range from key to end to err, if the caller may not read it. It returns
// other errors unchanged.
func NameDeniedRead(err error, key, end []byte) error {
	if errors.Is(err, kv.ErrPermissionDenied) {
		return fmt.Errorf("read %s: %w", RangeText(key, end), err)
	}
	return err
}
