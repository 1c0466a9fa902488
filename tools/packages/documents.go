package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"
)

// document is a man page, a file of the manual, or a script for shell completion.
type document struct {
	path string // in a package
	data []byte
	file string // that contains data; set by writeDocuments
}

// completionPaths maps a shell to the path of its completion script.
var completionPaths = [][2]string{
	{"bash", "/usr/share/bash-completion/completions/concord"},
	{"zsh", "/usr/share/zsh/vendor-completions/_concord"},
	{"fish", "/usr/share/fish/vendor_completions.d/concord.fish"},
}

// documents generates the manual pages and completion scripts with the concord binary at path.
func documents(path string, r *release) (all []document, err error) {
	for _, c := range completionPaths {
		script, err := output(path, "completion", c[0])
		if err != nil {
			return nil, err
		}
		all = append(all, document{path: c[1], data: script})
	}
	tree, err := output(path, "__commands")
	if err != nil {
		return nil, err
	}
	var root command
	if err := json.Unmarshal(tree, &root); err != nil {
		return nil, fmt.Errorf("read the commands: %w", err)
	}
	pages, err := manual(&root, r)
	if err != nil {
		return nil, err
	}
	markdown, err := linkedFiles(os.DirFS("."), "README.md", "docs/README.md")
	return slices.Concat(all, pages, markdown), err
}

// output runs concord without environment variables, which could change the defaults in help texts.
func output(path string, args ...string) ([]byte, error) {
	cmd := exec.Command(path, args...)
	cmd.Env, cmd.Stderr = []string{}, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("run concord %s: %w", strings.Join(args, " "), err)
	}
	return out, nil
}

// command describes one CLI command in the output of 'concord __commands'.
type command struct {
	Use, Short, Long, Example string
	Aliases                   []string
	Flags                     []flagInfo
	Commands                  []command
}

type flagInfo struct{ Name, Shorthand, Type, Default, Usage string }

// flagValue is a flag that is only printed.
type flagValue struct{ flagInfo }

func (f flagValue) String() string   { return f.Default }
func (f flagValue) Set(string) error { return nil }
func (f flagValue) Type() string     { return f.flagInfo.Type }

// cobra converts c to a cobra.Command, from which package cobra/doc generates manual pages.
func (c *command) cobra() *cobra.Command {
	cmd := &cobra.Command{
		Use: c.Use, Short: c.Short, Long: preformatted(c.Long), Example: c.Example, Aliases: c.Aliases,
		Run: func(*cobra.Command, []string) {}, DisableAutoGenTag: true,
	}
	for _, f := range c.Flags {
		cmd.Flags().AddFlag(&pflag.Flag{Name: f.Name, Shorthand: f.Shorthand, Usage: f.Usage, Value: flagValue{f}, DefValue: f.Default})
	}
	for i := range c.Commands {
		cmd.AddCommand(c.Commands[i].cobra())
	}
	return cmd
}

// preformatted indents the lines of tables in a help text, so that Markdown does not join them.
func preformatted(help string) string {
	lines := strings.Split(help, "\n")
	for i, line := range lines {
		if strings.HasPrefix(line, "  ") {
			lines[i] = "    " + line
		}
	}
	return strings.Join(lines, "\n")
}

// manual returns one compressed manual page for each command.
func manual(root *command, r *release) (pages []document, err error) {
	dir, err := os.MkdirTemp("", "manual-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	version, _, _ := strings.Cut(r.version, "~") // the footer has little space
	header := &doc.GenManHeader{Section: "1", Date: &r.time, Source: "concord " + version, Manual: "Concord Manual"}
	if err := doc.GenManTree(root.cobra(), header, dir); err != nil {
		return nil, fmt.Errorf("create manual pages: %w", err)
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		page, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		var packed bytes.Buffer
		w, _ := gzip.NewWriterLevel(&packed, gzip.BestCompression) // the level is valid
		if _, err := w.Write(page); err != nil {
			return nil, err
		}
		if err := w.Close(); err != nil {
			return nil, err
		}
		pages = append(pages, document{path: "/usr/share/man/man1/" + e.Name() + ".gz", data: packed.Bytes()})
	}
	return pages, err
}

// writeDocuments writes each document to a file in dir, because package nfpm reads files.
func (r *release) writeDocuments(dir string) error {
	for i := range r.documents {
		d := &r.documents[i]
		d.file = filepath.Join(dir, "document-"+strconv.Itoa(i))
		if err := os.WriteFile(d.file, d.data, 0o644); err != nil {
			return err
		}
	}
	return nil
}
