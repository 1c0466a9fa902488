package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// command is a node in the output of 'concord __commands'.
type command struct {
	Use      string
	Aliases  []string
	Long     string
	Example  string
	Flags    []flag
	Commands []*command
}

type flag struct{ Name, Shorthand, Type, Usage string }

// names returns the name of the command, followed by its aliases.
func (c *command) names() []string { return append(strings.Fields(c.Use)[:1], c.Aliases...) }

// find returns the command at a path below c, or nil.
func (c *command) find(path []string) *command {
	if len(path) == 0 {
		return c
	}
	for _, sub := range c.Commands {
		if slices.Contains(sub.names(), path[0]) {
			return sub.find(path[1:])
		}
	}
	return nil
}

// helpTypes maps types of package pflag to the names that its help texts use.
var helpTypes = map[string]string{"int64": "int", "uint64": "uint", "float64": "float", "stringSlice": "strings"}

// flagTypes returns the type of each flag and shorthand in the help of the command.
func (c *command) flagTypes() map[string]string {
	types := map[string]string{}
	for _, f := range c.Flags {
		if name, ok := helpTypes[f.Type]; ok {
			f.Type = name
		}
		types["--"+f.Name] = f.Type
		if f.Shorthand != "" {
			types["-"+f.Shorthand] = f.Type
		}
	}
	return types
}

// help returns the help texts of c and of all commands below it.
func (c *command) help() string {
	texts := []string{c.Long, c.Example}
	for _, f := range c.Flags {
		texts = append(texts, f.Usage)
	}
	for _, sub := range c.Commands {
		texts = append(texts, sub.help())
	}
	return strings.Join(texts, "\n")
}

// hasFlag reports whether the help of c or of a command below it lists the flag.
func (c *command) hasFlag(name string) bool {
	return c.flagTypes()[name] != "" || slices.ContainsFunc(c.Commands, func(sub *command) bool { return sub.hasFlag(name) })
}

// commandTree returns all commands of the program.
func (p program) commandTree(ctx context.Context) (*command, error) {
	out, err := p.run(ctx, nil, "__commands")
	if err != nil {
		return nil, fmt.Errorf("list the commands: %w: %s", err, out)
	}
	root := new(command)
	return root, json.Unmarshal([]byte(out), root)
}

// listCommands returns the lines for the commands, flags, settings and variables that the help of
// the program or the manual shows. The package comment describes the format.
func (p program) listCommands(ctx context.Context, manual string) ([]string, error) {
	root, err := p.commandTree(ctx)
	if err != nil {
		return nil, err
	}
	shown := manual + root.help()
	lines := root.list(nil, shown, func(path []string, flag string) string { return p.probeType(ctx, path, flag) })
	variables := findAll(variableName, shown)
	for _, f := range root.find([]string{"serve"}).Flags {
		known, err := p.accepts(ctx, variableOf(f.Name), f.Name)
		if err != nil {
			return nil, err
		}
		if known {
			lines = append(lines, "setting "+f.Name)
			variables = slices.DeleteFunc(variables, func(name string) bool { return name == variableOf(f.Name) })
		}
	}
	for _, name := range variables {
		known, err := p.accepts(ctx, name)
		if err != nil {
			return nil, err
		}
		if known {
			lines = append(lines, "variable "+name)
		}
	}
	return lines, nil
}

// list returns the lines for the flags and subcommands of c, which has this path. A subcommand or a
// hidden flag counts only if the text shown has it. probe returns the type of a hidden flag, or "".
func (c *command) list(path []string, shown string, probe func(path []string, flag string) string) (lines []string) {
	prefix := strings.Join(append([]string{"concord"}, path...), " ")
	types := c.flagTypes()
	if len(path) > 0 && len(c.Flags) > 0 {
		for _, name := range findAll(flagName, strings.Join(usesOf(shown, path), "\n")) {
			if types[name] == "" && name != "--help" {
				types[name] = probe(path, name)
			}
		}
	}
	for name, typ := range types {
		if typ != "" {
			lines = append(lines, "flag "+prefix+" "+name+" "+typ)
		}
	}
	for _, sub := range c.Commands {
		subPath := append(slices.Clone(path), sub.names()[0])
		if len(usesOf(shown, subPath)) == 0 {
			continue
		}
		for _, name := range sub.names() {
			lines = append(lines, "command "+prefix+" "+name)
		}
		lines = append(lines, sub.list(subPath, shown, probe)...)
	}
	return lines
}

// unknownSetting matches the errors for an unknown key of the settings file or variable.
var unknownSetting = regexp.MustCompile(`unknown setting|unknown environment variable`)

func variableOf(setting string) string {
	return "CONCORD_" + strings.ToUpper(strings.ReplaceAll(setting, "-", "_"))
}

// accepts reports whether a member accepts the environment variable, and the keys in its settings
// file. A member knows the variables of all commands.
func (p program) accepts(ctx context.Context, variable string, keys ...string) (bool, error) {
	var settings strings.Builder
	for _, key := range keys {
		settings.WriteString(key + ":\n")
	}
	file := filepath.Join(p.dir, "settings.yaml")
	if err := os.WriteFile(file, []byte(settings.String()), 0o600); err != nil {
		return false, err
	}
	return !unknownSetting.MatchString(p.loadSettings(ctx, []string{variable + "=0"}, file)), nil
}

// quotedName matches the string literals that can be the name of a flag.
var quotedName = regexp.MustCompile(`"([a-z][a-z0-9-]*)"`)

// listEtcdFlags returns one line of text for each flag that 'concord etcd' accepts.
func (p program) listEtcdFlags(ctx context.Context, source string) (lines []string, err error) {
	// Look for flag names in the source code. The manual promises the flags of older etcd versions,
	// but neither it nor the help lists them.
	var text []byte
	err = filepath.WalkDir(source, func(path string, d os.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(path, "flags.go") && strings.Contains(path[len(source):], "etcd") {
			var more []byte
			more, err = os.ReadFile(path)
			text = append(text, more...)
		}
		return err
	})
	var names []string
	for _, match := range quotedName.FindAllStringSubmatch(string(text), -1) {
		names = append(names, "--"+match[1], "--experimental-"+match[1])
	}
	slices.Sort(names)
	names = slices.Compact(names)
	for i, typ := range p.etcdTypes(ctx, names) {
		if typ != "" {
			lines = append(lines, "etcd "+names[i]+" "+typ)
		}
	}
	if err == nil && len(lines) == 0 {
		err = fmt.Errorf("no file in %s defines the flags of etcd", source)
	}
	return lines, err
}
