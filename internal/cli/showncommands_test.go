package cli

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/text/pasttime"
	"github.com/concord-kv/concord/test/harness/need"
)

// shownCommand is the text after the word concord. If complete is true, it is an example that must
// run as written. Otherwise it can lack arguments and values.
type shownCommand struct {
	where, text string
	complete    bool
}

var (
	// commandInLine matches the word concord at the places where a shell starts a command.
	commandInLine = regexp.MustCompile(`(?:^\s*|[|;&(] *|\$ |-- |sudo (?:-u \S+ )?|ExecStart=|[A-Z_]+=\S+ )(?:\./|/usr/bin/)?concord (.*)`)
	commandInCode = regexp.MustCompile("`(?:\\./)?concord ([^`]+)`")
	commandInText = regexp.MustCompile(`'concord\s([^']+)'|(?:with|un): concord ([^\n]+)`)
	promptLine    = regexp.MustCompile(`(?m)^\w*\$ .*`)
	shellWord     = regexp.MustCompile(`(?:"(?:\\.|[^"\\])*"|'[^']*'|\$\([^)]*\)|\\.|[^\s"'|;&<>()])+|\S`)
	// placeholder matches words whose value is unknown.
	placeholder = regexp.MustCompile(`\$|%[\[a-z]|\.\.\.|…|^\[|^[A-Z][A-Z:=-]+$`)
)

func commandsInLines(where, text string) (all []shownCommand) {
	for line := range strings.Lines(strings.ReplaceAll(text, "\\\n", " ")) {
		for m := commandInLine.FindStringSubmatch(line); m != nil; m = commandInLine.FindStringSubmatch(m[1]) {
			all = append(all, shownCommand{where, m[1], true})
		}
	}
	return all
}

func matches(where, text string, pattern *regexp.Regexp) (all []shownCommand) {
	for _, m := range pattern.FindAllStringSubmatch(text, -1) {
		all = append(all, shownCommand{where: where, text: strings.Join(m[1:], "")})
	}
	return all
}

func commandsInMarkdown(where, text string) (all []shownCommand) {
	for i, part := range strings.Split(text, "```") {
		if i%2 == 0 {
			all = append(all, matches(where, strings.ReplaceAll(part, `\|`, "|"), commandInCode)...)
		} else if language, code, _ := strings.Cut(part, "\n"); language == "sh" || language == "ini" {
			all = append(all, commandsInLines(where, code)...)
		} else if language == "console" {
			all = append(all, commandsInLines(where, strings.Join(promptLine.FindAllString(code, -1), "\n"))...)
		}
	}
	return all
}

// stringOf returns the value of a concatenation, with %s for each operand that is not a literal.
func stringOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return text
	case *ast.BinaryExpr:
		return stringOf(e.X) + stringOf(e.Y)
	}
	return "%s"
}

func commandsInSource(t *testing.T, path, text string) (all []shownCommand) {
	file, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(file, func(n ast.Node) bool {
		sum, isSum := n.(*ast.BinaryExpr)
		if _, isLiteral := n.(*ast.BasicLit); !isLiteral && (!isSum || sum.Op != token.ADD) {
			return true
		}
		all = append(all, matches(path, stringOf(n.(ast.Expr)), commandInText)...)
		return false
	})
	return all
}

func commandsInHelp(cmd *cobra.Command) []shownCommand {
	all := commandsInLines("examples of "+cmd.CommandPath(), cmd.Example)
	for _, sub := range cmd.Commands() {
		all = append(all, commandsInHelp(sub)...)
	}
	return all
}

func commandsInFiles(t *testing.T) (all []shownCommand) {
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		name := d.Name()
		if err != nil || d.IsDir() {
			if slices.Contains([]string{".git", "test", "testdata", "adr", "bin", "dist"}, name) {
				return filepath.SkipDir
			}
			return err
		}
		kind := filepath.Ext(name)
		describesOtherVersions := name == "CHANGELOG.md" || strings.HasSuffix(filepath.ToSlash(path), "docs/contributing/README.md")
		if !slices.Contains([]string{".go", ".md", ".service", ".yaml", ".yml"}, kind) || strings.HasSuffix(name, "_test.go") || describesOtherVersions {
			return nil
		}
		data, err := os.ReadFile(path)
		switch text := string(data); {
		case kind == ".md":
			all = append(all, commandsInMarkdown(path, text)...)
		case kind == ".service":
			all = append(all, commandsInLines(path, text)...)
		case kind != ".go":
			all = slices.Concat(all, matches(path, text, commandInText), matches(path, text, commandInCode))
		case commandInText.MatchString(text):
			all = append(all, commandsInSource(t, path, text)...)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// words returns the arguments of the command, without quotes.
func (c shownCommand) words() (args []string) {
	for _, word := range shellWord.FindAllString(c.text, -1) {
		if strings.Contains("|;&<>()#", word[:1]) || word == "2" && strings.Contains(c.text, " 2>") {
			break
		}
		args = append(args, strings.NewReplacer(`"`, "", "'", "").Replace(word))
	}
	return args
}

// anyTime also accepts a time after now, so that an example with 14:05 passes in the morning.
type anyTime struct{ pflag.Value }

func (a anyTime) Set(text string) error {
	if err := a.Value.Set(text); !errors.Is(err, pasttime.ErrFuture) {
		return err
	}
	return nil
}

func (c shownCommand) check(root *cobra.Command) error {
	args := c.words()
	cmd, rest, err := root.Find(args)
	if err != nil {
		return err
	}
	if !cmd.Runnable() || cmd.HasSubCommands() && !strings.Contains(cmd.Use, "NAME") {
		if len(rest) > 0 && !strings.HasPrefix(rest[0], "-") && !placeholder.MatchString(rest[0]) {
			return fmt.Errorf("%s has no command %s", cmd.CommandPath(), rest[0])
		}
	}
	cmd.InitDefaultHelpFlag()
	cmd.InitDefaultVersionFlag()
	if c.complete && !cmd.DisableFlagParsing && !slices.ContainsFunc(rest, placeholder.MatchString) {
		cmd, _, _ = NewRootCommand(cmdutil.Streams{}).Find(args) // parsing changes the flags
		cmd.InitDefaultHelpFlag()
		cmd.InitDefaultVersionFlag()
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if _, ok := f.Value.(*cmdutil.PastTime); ok {
				f.Value = anyTime{f.Value}
			}
		})
		if err := cmd.ParseFlags(rest); err != nil || cmd.Flags().Changed("help") {
			return err
		}
		if err := cmd.ValidateArgs(cmd.Flags().Args()); err != nil {
			return err
		}
		if err := cmdutil.CheckOutputFlag(cmd); err != nil {
			return err
		}
		return cmd.ValidateFlagGroups()
	}
	for _, arg := range rest {
		if arg == "--" {
			break
		}
		name, isFlag := strings.CutPrefix(strings.Trim(arg, "[],."), "--")
		name, _, _ = strings.Cut(name, "=")
		if isFlag && !placeholder.MatchString(name) && cmd.Flags().Lookup(name) == nil && !isEtcdFlag(cmd, name) {
			return fmt.Errorf("%s has no flag --%s", cmd.CommandPath(), name)
		}
	}
	return nil
}

// TestShownCommandsParse checks the commands in the manual, in the help, in messages and in
// deployment files.
func TestShownCommandsParse(t *testing.T) {
	need.Long(t)
	root := NewRootCommand(cmdutil.Streams{})
	all := append(commandsInHelp(root), commandsInFiles(t)...)
	if len(all) < 500 {
		t.Errorf("found only %d commands", len(all))
	}
	for _, c := range all {
		if err := c.check(root); err != nil {
			t.Errorf("%s: concord %s: %v", c.where, c.text, err)
		}
	}
	for _, wrong := range []shownCommand{
		{text: "cluster nosuch"}, {text: "etcd --rejoin"}, {text: "get KEY --nosuch"}, {text: "get a -o nosuch", complete: true},
		{text: "put", complete: true},
	} {
		if wrong.check(root) == nil {
			t.Errorf("concord %s was accepted", wrong.text)
		}
	}
}

// isEtcdFlag reports whether cmd is 'concord etcd', which parses its flags itself, and has the
// flag.
func isEtcdFlag(cmd *cobra.Command, name string) bool {
	var help strings.Builder
	if cmd.CommandPath() == "concord etcd" {
		Run(context.Background(), []string{"etcd", "--help"}, cmdutil.Streams{Out: &help, Err: &help})
	}
	return regexp.MustCompile(`--` + regexp.QuoteMeta(name) + `\s`).MatchString(help.String())
}
