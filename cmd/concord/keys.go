package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/textfile"
	"github.com/concord-kv/concord/kv"
)

type keysFlags struct {
	prefix, fromKey bool
	to              string

	flags *pflag.FlagSet // of the command
}

func (f *keysFlags) add(cmd *cobra.Command) {
	f.flags = cmd.Flags()
	f.flags.BoolVar(&f.prefix, "prefix", false, "select all keys that start with KEY")
	f.flags.BoolVar(&f.fromKey, "from-key", false, "select KEY and all keys after it")
	f.flags.StringVar(&f.to, "to", "", "select all keys from KEY up to this key, which is not included")
}

// keys returns the fields Key and End of the [kv.Range] that the flags and args select. args
// contains the last arguments of the command: KEY, and optionally END.
func (f *keysFlags) keys(args []string) (key, end []byte, err error) {
	if err := checkKeys(f.flags, f.flags.NArg()-len(args), f.flags.NArg()); err != nil {
		return nil, nil, err
	}
	to := f.to
	switch {
	case len(args) == 2 && to != "":
		return nil, nil, usagef("END and --to cannot be combined")
	case len(args) == 2:
		to = args[1]
	case f.flags.Changed("to") && to == "":
		return nil, nil, usagef("invalid value for --to: it is empty; --from-key selects KEY and all keys after it")
	}
	if err := checkKey("value of --to", f.to); err != nil {
		return nil, nil, err
	}
	if to != "" {
		end = []byte(to)
	}
	return keyRange([]byte(args[0]), end, f.prefix, f.fromKey)
}

// deleted is like the method keys, but returns a range to delete. An empty prefix would delete all
// keys, and often comes from an unset shell variable. It is therefore rejected, unless the
// parameter all is true.
func (f *keysFlags) deleted(args []string, all bool) (key, end []byte, err error) {
	switch {
	case f.prefix && args[0] == "" && !all:
		return nil, nil, errEmptyPrefix
	case (len(args) == 2 || f.to != "") && args[0] == "" && !all:
		return nil, nil, &usageError{errors.New("an empty KEY selects all keys up to END; nothing was deleted"), errEmptyPrefix.hint}
	case all && !f.prefix && args[0] != "":
		return nil, nil, usagef("--all cannot be combined with KEY; nothing was deleted")
	}
	return f.keys(args)
}

var errEmptyPrefix = &usageError{
	errors.New("an empty prefix matches all keys; nothing was deleted"),
	"Check that the variable in the command is set. To delete all keys, specify --all.",
}

// checkWritePrefix rejects an invalid or empty --prefix. An empty value often comes from an unset
// shell variable. The command would then write keys without the prefix, and could overwrite
// unrelated keys.
func checkWritePrefix(flags *pflag.FlagSet, prefix string) error {
	if flags.Changed("prefix") && prefix == "" {
		return &usageError{errors.New("--prefix is empty; nothing was written"), "Check that the variable in the command is set. To write keys without a prefix, omit --prefix."}
	}
	return checkKey("value of --prefix", prefix)
}

const emptyPrefixGrant = "warning: an empty --prefix grants access to all keys"

// keyRange converts KEY and END and the flags --prefix and --from-key to the Key and End of a
// [kv.Range]. An empty key with one of these flags selects all keys.
func keyRange(key, end []byte, prefix, fromKey bool) (first, last []byte, err error) {
	selections := 0
	for _, selected := range []bool{len(end) > 0, prefix, fromKey} {
		if selected {
			selections++
		}
	}
	if selections > 1 {
		return nil, nil, usagef("END, --to, --prefix and --from-key cannot be combined")
	}
	switch {
	case len(end) > 0 && string(end) != "\x00" && bytes.Compare(end, key) <= 0:
		return nil, nil, usagef("invalid range: END %q must sort after KEY %q", end, key)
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

// checkKeys calls checkKey for each argument whose index is in the range [first, end). It skips the
// arguments after --, because these keys may start with any character.
func checkKeys(flags *pflag.FlagSet, first, end int) error {
	if dash := flags.ArgsLenAtDash(); dash >= 0 {
		end = min(end, dash)
	}
	for i := first; i < end; i++ {
		if err := checkKey("key", flags.Arg(i)); err != nil {
			return err
		}
	}
	return nil
}

// dashShapes are characters that look like a dash, but do not have the Unicode property Dash.
const dashShapes = "\u02d7\u2043\u23af\u2500\u2501\u2796"

// checkKey returns an error if key starts with a dash, a typographic quote or an invisible
// character. Such a key is probably a misspelled flag, or has quotes that the shell did not remove.
// This can happen if a command is copied from a web page that displays -- as one dash.
func checkKey(what, key string) error {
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
	return &usageError{
		fmt.Errorf("invalid %s %q: it starts with %s; nothing was done", what, key, start),
		`Type flags with - or --, and quotes as " or '. If the key really starts with this character, write -- before the keys.`,
	}
}

// checkNotEmpty rejects empty arguments, which often come from unset shell variables.
func checkNotEmpty(name string, args []string) error {
	if slices.Contains(args, "") {
		return &usageError{fmt.Errorf("invalid argument %s: it is empty; nothing was done", name), "Check that the variable in the command is set."}
	}
	return nil
}

// checkFlagsNotEmpty rejects empty flag values, which often come from unset shell variables.
func checkFlagsNotEmpty(flags *pflag.FlagSet, names ...string) error {
	for _, name := range names {
		if f := flags.Lookup(name); f.Changed && strings.Trim(f.Value.String(), "[]") == "" {
			return usagef("empty value for --%s: a variable in the command line may be unset; omit the flag to use the default", name)
		}
	}
	return nil
}

// keysText describes the range from key to end.
func keysText(key, end []byte) string {
	switch {
	case kv.FromKey(end) && len(key) == 0, kv.FromKey(end) && kv.FromKey(key):
		return "all keys"
	case kv.FromKey(end):
		return printable(key) + " and all keys after it"
	case len(end) == 0:
		return printable(key)
	case string(kv.Prefix(key)) == string(end):
		return printable(key) + "*"
	}
	return printable(key) + " up to " + printable(end)
}

// shownKeys is the maximum number of keys that a command lists before it deletes them.
const shownKeys = 5

// confirmDelete prints which ranges of keys the deletes in ops affect. On a terminal it also prints
// the first keys, and asks for confirmation if there are several.
func (g *globals) confirmDelete(ctx context.Context, s kv.Store, ops ...kv.Op) error {
	for _, op := range ops {
		if op.Kind != kv.OpDelete || len(op.End) == 0 {
			continue
		}
		text := "delete " + keysText(op.Key, op.End)
		if !g.interactive() {
			fmt.Fprintln(g.std.err, text)
			continue
		}
		res, err := s.Range(ctx, kv.Range{Key: op.Key, End: op.End, Limit: shownKeys, KeysOnly: true})
		switch {
		case kv.CodeOf(err) == kv.PermissionDenied && err != nil:
			text += ": unknown keys, because you have no permission to read them"
		case err != nil:
			return err
		case res.Count < 2:
			continue
		default:
			text += fmt.Sprintf(": %d keys", res.Count)
			for i := range res.KVs {
				text += "\n  " + printable(res.KVs[i].Key)
			}
			if res.More {
				text += "\n  …"
			}
		}
		if err := g.confirm(ctx, text); err != nil {
			return err
		}
	}
	return nil
}

// addYesFlag adds the flag that disables questions.
func (g *globals) addYesFlag(flags *pflag.FlagSet) {
	flags.BoolVar(&g.yes, "yes", false, "do not ask for confirmation on a terminal")
}

// interactive reports whether to ask the user.
func (g *globals) interactive() bool { return !g.yes && isTerminal(g.std.in) }

var errNotConfirmed = errors.New("not confirmed; nothing was done")

// confirm prints text and, on a terminal, prompts the user for confirmation.
func (g *globals) confirm(ctx context.Context, text string) error {
	fmt.Fprintln(g.std.err, text)
	if !g.interactive() {
		return nil
	}
	fmt.Fprint(g.std.err, "Continue? [y/N] ")
	answers := make(chan string, 1)
	go func() { // after an interrupt, it runs until the process ends
		line := make([]byte, 64)
		n, _ := g.std.in.Read(line) // a terminal returns one line
		answers <- strings.ToLower(strings.TrimSpace(string(line[:n])))
	}()
	select {
	case answer := <-answers:
		if slices.Contains([]string{"y", "yes"}, answer) {
			return nil
		}
	case <-ctx.Done():
		fmt.Fprintln(g.std.err)
	}
	return errNotConfirmed
}
