package keys

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/kv"
)

// parseTxn parses a transaction in the format that txnHelp describes.
func parseTxn(text string) (kv.Txn, error) {
	var t kv.Txn
	block, lines := 0, 0 // a blank line ends a block; lines counts the lines of the current block, including comments
	doubled := 0         // the line that ended the second block, if that block has no lines
	for n, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		lines++
		switch {
		case strings.HasPrefix(line, "#"):
		case line == "":
			if block == 1 && lines == 1 {
				doubled = n + 1
			}
			block, lines = block+1, 0
		case block == 2 && doubled > 0:
			return t, fmt.Errorf("line %d: after a second blank line, %q would run only if the comparisons are false; "+
				"delete the blank line, or write a comment between the two blank lines", doubled, line)
		default:
			if err := parseTxnLine(&t, block, line); err != nil {
				return t, fmt.Errorf("line %d: %w", n+1, err)
			}
		}
	}
	if len(t.Compare)+len(t.Success)+len(t.Failure) == 0 {
		return t, errors.New("the transaction is empty")
	}
	return t, nil
}

func parseTxnLine(t *kv.Txn, block int, line string) error {
	switch block {
	case 0:
		c, err := parseCompare(line)
		if err != nil {
			return err
		}
		t.Compare = append(t.Compare, c)
		return nil
	case 1, 2:
		op, err := parseOp(line)
		if err != nil {
			return err
		}
		if block == 1 {
			t.Success = append(t.Success, op)
		} else {
			t.Failure = append(t.Failure, op)
		}
		return nil
	}
	return fmt.Errorf("unexpected line %q after the third block: blank lines separate the three blocks", line)
}

var compareTargets = map[string]kv.CompareTarget{
	"val": kv.CompareValue, "value": kv.CompareValue,
	"ver": kv.CompareVersion, "version": kv.CompareVersion,
	"c": kv.CompareCreate, "create": kv.CompareCreate,
	"m": kv.CompareMod, "mod": kv.CompareMod,
	"lease": kv.CompareLease,
}

// relations lists the comparison operators. "!=" must precede "=", because parseCompare uses the
// first operator that matches.
var relations = []struct {
	text string
	rel  kv.Relation
}{{"!=", kv.NotEqual}, {"=", kv.Equal}, {"<", kv.Less}, {">", kv.Greater}}

// parseCompare parses a comparison such as mod("key") = "17".
func parseCompare(line string) (kv.Compare, error) {
	invalid := fmt.Errorf(`invalid comparison %q: must be like mod("key") = "17"`, line)
	name, rest, ok := strings.Cut(line, "(")
	if !ok {
		return kv.Compare{}, invalid
	}
	name = strings.TrimSpace(name)
	target, ok := compareTargets[name]
	if !ok {
		return kv.Compare{}, fmt.Errorf("invalid comparison target %q: must be value, version, create, mod or lease", name)
	}
	text := strings.TrimSpace(rest)
	key, rest, ok := compareKey(text)
	if !ok {
		return kv.Compare{}, invalid
	}
	if strings.HasPrefix(text, key) { // without quotes
		if err := cmdutil.CheckKey("key", key); err != nil {
			return kv.Compare{}, err
		}
	}
	c := kv.Compare{Target: target, Key: []byte(key)}
	for _, r := range relations {
		if operand, ok := strings.CutPrefix(rest, r.text); ok {
			c.Relation = r.rel
			return compareOperand(c, strings.TrimSpace(operand))
		}
	}
	return kv.Compare{}, invalid
}

// compareKey parses a key, which can be quoted, and the closing parenthesis after it.
func compareKey(text string) (key, rest string, ok bool) {
	if strings.HasPrefix(text, `"`) || strings.HasPrefix(text, "'") {
		word, rest, err := quotedWord(text)
		rest, closed := strings.CutPrefix(strings.TrimSpace(rest), ")")
		return word, strings.TrimSpace(rest), err == nil && closed
	}
	key, rest, ok = strings.Cut(text, ")")
	return strings.TrimSpace(key), strings.TrimSpace(rest), ok
}

// compareOperand parses text, which must be one word, as the value to compare with.
func compareOperand(c kv.Compare, text string) (kv.Compare, error) {
	words, err := splitWords(text)
	if err != nil {
		return c, err
	}
	if len(words) != 1 {
		return c, fmt.Errorf("a comparison requires one value, not %d: quote a value that is empty or contains spaces", len(words))
	}
	text = words[0]
	if c.Target == kv.CompareValue {
		c.Value = []byte(text)
		return c, nil
	}
	base := 10
	if c.Target == kv.CompareLease {
		base = 16
	}
	number, err := strconv.ParseInt(text, base, 64)
	if err != nil {
		return c, fmt.Errorf("invalid number %q", text)
	}
	c.Number = number
	return c, nil
}

func parseOp(line string) (kv.Op, error) {
	words, err := splitWords(line)
	if err != nil {
		return kv.Op{}, err
	}
	var keys cmdutil.RangeFlags
	var all bool
	var lease string
	var expiry flagvalue.TTL
	cmd := &cobra.Command{Use: words[0]}
	flags := cmd.Flags()
	flags.SetOutput(io.Discard)
	switch words[0] {
	case "put":
		flags.StringVar(&lease, "lease", "", "")
		flags.Var(&expiry, "ttl", "")
	case "get", "del":
		keys.AddFlags(cmd)
		if words[0] == "del" {
			flags.BoolVar(&all, "all", false, "")
		}
	default:
		return kv.Op{}, fmt.Errorf("unknown operation %q: must be put, get or del", words[0])
	}
	if err := flags.Parse(words[1:]); err != nil {
		if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
			err = flagvalue.InvalidValue("--"+invalid.GetFlag().Name, invalid.GetFlag(), invalid.GetValue(), invalid.Unwrap())
		}
		return kv.Op{}, fmt.Errorf("%s: %w", words[0], err)
	}
	if err := flagvalue.Check(flags, io.Discard); err != nil {
		return kv.Op{}, err
	}
	args := flags.Args()
	if words[0] == "put" {
		if err := cmdutil.CheckKeys(flags, 0, min(1, len(args))); err != nil {
			return kv.Op{}, err
		}
		return putOp(args, lease, time.Duration(expiry))
	}
	if len(args) < 1 || len(args) > 2 {
		return kv.Op{}, fmt.Errorf("%s requires one KEY, not %d words: quote a key with spaces", words[0], len(args))
	}
	if words[0] == "get" {
		key, end, err := keys.Range(args)
		return kv.Op{Kind: kv.OpRange, Range: &kv.Range{Key: key, End: end}}, err
	}
	key, end, err := keys.RangeToDelete(args, all)
	return kv.Op{Kind: kv.OpDelete, Key: key, End: end}, err
}

func putOp(args []string, lease string, ttl time.Duration) (kv.Op, error) {
	if len(args) != 2 {
		return kv.Op{}, fmt.Errorf("put requires KEY VALUE, not %d words: quote a value with spaces", len(args))
	}
	op := kv.Op{Kind: kv.OpPut, Key: []byte(args[0]), Value: []byte(args[1]), TTL: ttl}
	if lease != "" {
		id, err := parseLease(lease)
		if err != nil {
			return op, err
		}
		op.Lease = id
	}
	return op, nil
}

func splitWords(line string) ([]string, error) {
	var words []string
	for line = strings.TrimSpace(line); line != ""; line = strings.TrimSpace(line) {
		word, rest, err := quotedWord(line)
		if err != nil {
			return nil, err
		}
		if rest != "" && !strings.ContainsRune(" \t", rune(rest[0])) {
			return nil, fmt.Errorf("missing space after the quoted word %s, before %s", line[:len(line)-len(rest)], rest)
		}
		words, line = append(words, word), rest
	}
	return words, nil
}

// quotedWord returns the first word of line and the rest. A word in double quotes can
// contain Go escapes. A word in single quotes is literal.
func quotedWord(line string) (word, rest string, err error) {
	switch {
	case strings.HasPrefix(line, `"`):
		quoted, err := strconv.QuotedPrefix(line)
		if err != nil {
			return "", "", fmt.Errorf("missing closing double quote, or unknown escape, in %s", line)
		}
		word, err = strconv.Unquote(quoted)
		return word, line[len(quoted):], err
	case strings.HasPrefix(line, "'"):
		word, rest, ok := strings.Cut(line[1:], "'")
		if !ok {
			return "", "", fmt.Errorf("missing closing single quote in %s", line)
		}
		return word, rest, nil
	}
	end := strings.IndexAny(line, " \t")
	if end < 0 {
		end = len(line)
	}
	return line[:end], line[end:], nil
}
