package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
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
	Flags    []flag
	Commands []*command
}

type flag struct{ Name, Shorthand, Type string }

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

// commandTree returns all commands of the program.
func (p program) commandTree(ctx context.Context) (*command, error) {
	out, err := p.run(ctx, nil, "__commands")
	if err != nil { // commit 97e1580 does not have this command
		return p.parseHelp(ctx, nil)
	}
	root := new(command)
	return root, json.Unmarshal([]byte(out), root)
}

var (
	helpSection = regexp.MustCompile(`(?m)^(\S.*):\n((?:  .*\n)+)`)
	helpFlag    = regexp.MustCompile(`(?m)^  (?:-(\w), |    )--([\w-]+)(?: (\w+))?  `)
	helpCommand = regexp.MustCompile(`(?m)^  ([a-z-]+) `)
)

// parseHelp returns a command and its subcommands according to their help texts.
func (p program) parseHelp(ctx context.Context, path []string) (*command, error) {
	c := &command{Use: "concord"}
	if len(path) > 0 {
		c.Use = path[len(path)-1]
	}
	out, err := p.run(ctx, nil, append(slices.Clone(path), "--help")...)
	if err != nil {
		return nil, fmt.Errorf("help of %q: %w: %s", path, err, out)
	}
	_, usage, _ := strings.Cut(out, "Usage:\n")
	for _, section := range helpSection.FindAllStringSubmatch(usage, -1) {
		title, text := section[1], section[2]
		flags := helpFlag.FindAllStringSubmatch(text, -1)
		switch {
		case title == "Aliases":
			c.Aliases = strings.Split(strings.TrimSpace(text), ", ")[1:]
		case title == "Examples", c.Use == "etcd":
		case len(flags) > 0:
			for _, f := range flags {
				c.Flags = append(c.Flags, flag{Name: f[2], Shorthand: f[1], Type: cmp.Or(f[3], "bool")})
			}
		default:
			for _, name := range helpCommand.FindAllStringSubmatch(text, -1) {
				sub, err := p.parseHelp(ctx, append(slices.Clone(path), name[1]))
				if err != nil {
					return nil, err
				}
				c.Commands = append(c.Commands, sub)
			}
		}
	}
	return c, nil
}

// unlistedFlags contains flags that may be hidden from a command's help. The test tries each of
// them to find out whether the command accepts it.
var unlistedFlags = []string{"--expect", "--level", "--prefix", "--slow-reader", "--slow-request", "--timeout"}

// listCommands returns one line of text for each CLI command, each flag and each setting that the
// program accepts. The package comment describes the format.
func (p program) listCommands(ctx context.Context) ([]string, error) {
	root, err := p.commandTree(ctx)
	if err != nil {
		return nil, err
	}
	lines := p.listCommand(ctx, root, nil)
	for _, name := range slices.Concat(unlistedFlags, slices.Collect(maps.Keys(root.find([]string{"serve"}).flagTypes()))) {
		name, long := strings.CutPrefix(name, "--")
		if known, err := p.hasSetting(ctx, name); err != nil {
			return nil, err
		} else if long && known {
			lines = append(lines, "setting "+name)
		}
	}
	return lines, nil
}

func (p program) listCommand(ctx context.Context, c *command, path []string) (lines []string) {
	prefix := strings.Join(append([]string{"concord"}, path...), " ")
	types := c.flagTypes()
	for _, name := range unlistedFlags {
		if types[name] == "" && len(c.Flags) > 0 {
			types[name] = p.probeType(ctx, path, name)
		}
	}
	for name, typ := range types {
		if typ != "" && name != "--help" && name != "-h" {
			lines = append(lines, "flag "+prefix+" "+name+" "+typ)
		}
	}
	for _, sub := range c.Commands {
		if names := sub.names(); names[0] != "help" {
			for _, name := range names {
				lines = append(lines, "command "+prefix+" "+name)
			}
			lines = append(lines, p.listCommand(ctx, sub, append(slices.Clone(path), names[0]))...)
		}
	}
	return lines
}

// unknownSetting matches the error message with which any release of Concord rejects the name of an
// unknown setting.
var unknownSetting = regexp.MustCompile(`unknown setting|unknown environment variable|is no setting`)

// hasSetting reports whether the program accepts the named setting both in its settings file and as
// an environment variable.
func (p program) hasSetting(ctx context.Context, name string) (bool, error) {
	file := filepath.Join(p.dir, "settings.yaml")
	if err := os.WriteFile(file, []byte(name+":\n"), 0o600); err != nil {
		return false, err
	}
	variable := "CONCORD_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
	return !unknownSetting.MatchString(p.loadSettings(ctx, []string{variable + "=0"}, file)), nil
}

// quotedName matches the string literals that can be the name of a flag.
var quotedName = regexp.MustCompile(`"([a-z][a-z0-9-]*)"`)

// listEtcdFlags returns one line of text for each flag that 'concord etcd' accepts.
func (p program) listEtcdFlags(ctx context.Context, source string) (lines []string, err error) {
	// Look for flag names in the source code, because the help of 'concord etcd' omits the flags of
	// older etcd versions.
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
