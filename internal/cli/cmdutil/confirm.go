package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/output"
)

// AddYesFlag adds the flag --yes, which disables confirmation prompts.
func (env *Env) AddYesFlag(flags *pflag.FlagSet) {
	flags.BoolVar(&env.yes, "yes", false, "do not ask for confirmation on a terminal")
}

// Confirmed reports whether the user has agreed in advance, with --yes.
func (env *Env) Confirmed() bool { return env.yes }

// Interactive reports whether the command may prompt the user for confirmation.
func (env *Env) Interactive() bool { return !env.yes && output.IsTerminal(env.In) }

var errNotConfirmed = errors.New("not confirmed; nothing was done")

// Confirm prints text and, on a terminal, prompts the user for confirmation.
func (env *Env) Confirm(ctx context.Context, text string) error {
	if p := env.profile.loaded; p != nil {
		text = "profile " + p.Name + ": " + text
	}
	fmt.Fprintln(env.Err, text)
	if !env.Interactive() {
		return nil
	}
	fmt.Fprint(env.Err, "Continue? [y/N] ")
	answers := make(chan string, 1)
	go func() { // after an interrupt, this goroutine stays blocked until the process ends
		line := make([]byte, 64)
		n, _ := output.Terminal(env.In).Read(line) // a terminal returns one line
		answers <- strings.ToLower(strings.TrimSpace(string(line[:n])))
	}()
	select {
	case answer := <-answers:
		if slices.Contains([]string{"y", "yes"}, answer) {
			return nil
		}
	case <-ctx.Done():
		fmt.Fprintln(env.Err)
	}
	return errNotConfirmed
}
