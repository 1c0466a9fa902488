package config

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

const editHelp = `Open the value of a key in an editor, and write the new value when the editor ends. The
environment variable VISUAL or EDITOR contains the command of the editor. The default is vi,
or notepad on Windows.

If another client has changed the key in the meantime, the command writes nothing and the
exit code is 4. The command also writes nothing if the old value is a JSON or YAML document
and the new value is not. In both cases, it saves your text in a file and prints the path.
The key retains its lease and its expiry time.`

// NewEditCommand returns the command 'concord edit'.
func NewEditCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "edit KEY", Short: "Change the value of a key in an editor",
		Long: editHelp, Args: cobra.ExactArgs(1),
		Example:     "  concord edit app/settings.json\n  EDITOR=nano concord edit motd",
		Annotations: cmdutil.Properties(cmdutil.WritesKeys),
	}, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckKey("key", args[0]); err != nil {
			return err
		}
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error { return runEdit(ctx, env, s, args[0]) })
	})
}

func runEdit(ctx context.Context, env *cmdutil.Env, s kv.Store, key string) error {
	printer, read := &env.Printer, time.Now()
	old, err := kv.Get(ctx, s, key, kv.Strong)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return err
	}
	if !utf8.Valid(old.Value) || strings.Contains(string(old.Value), "\x00") {
		return usererr.WithHint(fmt.Errorf("the value of %s is not text", output.Printable([]byte(key))),
			"'concord get KEY -o raw > FILE' and 'concord put KEY < FILE' change binary values.")
	}
	header, err := s.Range(ctx, kv.Range{Key: []byte(key), KeysOnly: true}) // the cluster time, for the remaining TTL
	if err != nil {
		return err
	}
	format := configfile.DocumentFormat(old.Value)
	path, err := cmdutil.WriteTemporary("concord-edit-*."+cmp.Or(string(format), "txt"), old.Value) // editors select the syntax by the name
	if err != nil {
		return err
	}
	value, err := editFile(ctx, env, path, string(old.Value))
	if err == nil && value == string(old.Value) {
		fmt.Fprintln(printer.Err, "the value has not changed; nothing was written")
		return os.Remove(path)
	}
	if err != nil && hasContent(path, old.Value) { // the value can be a secret, and the user loses no work
		return usererr.WithHint(errors.Join(err, os.Remove(path)), "Nothing was written.")
	}
	if err == nil {
		err = checkDocument(format, value)
	}
	if err != nil {
		return usererr.WithHint(err, "Nothing was written. Your text is in "+path+"; 'concord put KEY < FILE' writes a file.")
	}
	t := kv.Txn{
		Compare: []kv.Compare{{Key: []byte(key), Target: kv.CompareMod, Relation: kv.Equal, Number: int64(old.ModRevision)}},
		Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value), Lease: old.Lease}},
		Failure: []kv.Op{{Kind: kv.OpRange, Range: &kv.Range{Key: []byte(key), CountOnly: true}}},
	}
	clusterclock.Reading{Cluster: header.Time, Local: read}.SetExpiry(&t.Success[0], old.Expires)
	env.WarnOfViolations(context.WithoutCancel(ctx), s, t.Success)
	res, err := s.Txn(context.WithoutCancel(ctx), t) // Ctrl-C in the editor does not discard the text
	isGone := err == nil && !res.Succeeded && res.Ops[0].Range.Count == 0
	if isGone && old.Expires != 0 && old.Expires <= res.Time {
		err = fmt.Errorf("edit %s: its TTL has ended in the meantime: %w", output.Printable([]byte(key)), clierr.ErrConflict)
		return usererr.WithHint(err, "Your text is in "+path+". 'concord put KEY --ttl DURATION < FILE' writes it with a new TTL.")
	}
	if err == nil && !res.Succeeded {
		err = fmt.Errorf("edit %s: another client has changed the key in the meantime: %w", output.Printable([]byte(key)), clierr.ErrConflict)
	}
	if err != nil {
		return usererr.WithHint(err, "Your text is in "+path+". Compare it with 'concord get KEY', and write it with 'concord put KEY < FILE'.")
	}
	return errors.Join(cmdutil.PrintPut(printer, res), os.Remove(path))
}

func hasContent(path string, content []byte) bool {
	data, err := os.ReadFile(path)
	return err == nil && bytes.Equal(data, content)
}

// editFile runs the editor and returns the new text. Many editors add a line end to the last line,
// and some add a byte-order mark; editFile removes both if the old text does not have them.
func editFile(ctx context.Context, env *cmdutil.Env, path, old string) (string, error) {
	editor := cmp.Or(os.Getenv("VISUAL"), os.Getenv("EDITOR"))
	var cmd *exec.Cmd
	switch {
	case runtime.GOOS == "windows":
		words := strings.Fields(cmp.Or(editor, "notepad"))
		cmd = exec.Command(words[0], append(words[1:], path)...)
	default:
		// Use a shell, because the editor variable can contain flags. The trap keeps Ctrl-C from
		// ending the shell, so only the editor reacts.
		cmd = exec.Command("sh", "-c", "trap : INT QUIT; "+cmp.Or(editor, "vi")+` "$1"`, "sh", path)
	}
	cmd.Env = append(os.Environ(), env.ProfileVariables()...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = env.In, env.Out, env.Err
	status, err := childprocess.Run(context.WithoutCancel(ctx), cmd, childprocess.Options{Interrupted: ctx})
	if err != nil {
		return "", fmt.Errorf("start the editor: %w", err)
	}
	cmdutil.ShareInterrupt(status)
	if status.Code != 0 {
		return "", fmt.Errorf("the editor ended with exit code %d", status.Code)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	text := string(data)
	if text == old {
		return old, nil
	}
	if decoded := textfile.Decode(data); !strings.HasPrefix(old, "\uFEFF") && (strings.HasPrefix(text, "\uFEFF") || !utf8.Valid(data)) {
		text = decoded
		if strings.Contains(old, "\r") { // the line ends are not from the editor
			text = textfile.DecodeCharacters(data)
		}
	}
	if _, broken := textfile.BrokenUTF16(data); broken || !utf8.ValidString(text) {
		return "", errors.New("the text is not in UTF-8")
	}
	if line, ended := strings.CutSuffix(text, "\n"); ended && !strings.HasSuffix(old, "\n") {
		text = strings.TrimSuffix(line, "\r")
	}
	return text, nil
}

// checkDocument returns an error if the edited value has invalid syntax for format, such as JSON.
// The caller passes the format of the value before the edit. If format is empty, every value is
// accepted.
func checkDocument(format configfile.Format, value string) error {
	if format == "" {
		return nil
	}
	if err := configfile.CheckDocument(format, []byte(value)); err != nil {
		return fmt.Errorf("the new value is not valid %s: %w", strings.ToUpper(string(format)), err)
	}
	return nil
}
