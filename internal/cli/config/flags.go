package config

import (
	"io/fs"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
)

// layers is the value of a string flag that can be repeated. If the same string is given twice,
// only its last occurrence is kept.
type layers []string

func (l *layers) Set(value string) error {
	*l = append(slices.DeleteFunc(*l, func(earlier string) bool { return earlier == value }), value)
	return nil
}

func (l *layers) String() string             { return strings.Join(*l, ",") }
func (l *layers) Type() string               { return "string" }
func (l *layers) Append(value string) error  { return l.Set(value) }
func (l *layers) GetSlice() []string         { return *l }
func (l *layers) Replace(all []string) error { *l = all; return nil }

// accessFlags are the flags --mode and --owner.
type accessFlags struct{ mode, owner string }

func (f *accessFlags) addFlags(flags *pflag.FlagSet, files, defaultMode string) {
	flags.StringVar(&f.mode, "mode", "", "permissions of "+files+", in octal (default: "+defaultMode+")")
	flags.StringVar(&f.owner, "owner", "", "owner of "+files+": USER, USER:GROUP or :GROUP, as names or numbers")
}

func (f *accessFlags) parse() (a atomicfile.Access, err error) {
	if f.mode != "" {
		mode, err := strconv.ParseUint(strings.TrimPrefix(f.mode, "0o"), 8, 32)
		if err != nil || mode > 0o777 || mode&0o400 == 0 {
			return a, usererr.Usagef("invalid value %q for --mode: must be an octal number from 0400 to 0777, for example 0640", f.mode)
		}
		a.Mode = new(fs.FileMode(mode))
	}
	if strings.HasSuffix(f.owner, ":") {
		return a, usererr.Usagef("invalid value %q for --owner: the group is empty; write USER, USER:GROUP or :GROUP", f.owner)
	}
	name, group, _ := strings.Cut(f.owner, ":")
	if a.UID, err = ownerID(name, user.Lookup, func(u *user.User) string { return u.Uid }); err == nil {
		a.GID, err = ownerID(group, user.LookupGroup, func(g *user.Group) string { return g.Gid })
	}
	if err != nil {
		return a, usererr.Usagef("invalid value %q for --owner: %v", f.owner, err)
	}
	return a, nil
}

// ownerID converts the name of an operating system user or group to its UID or GID. It returns nil
// for an empty name.
func ownerID[T any](name string, lookup func(string) (T, error), id func(T) string) (*int, error) {
	if name == "" {
		return nil, nil
	}
	if strings.Trim(name, "0123456789") != "" {
		found, err := lookup(name)
		if err != nil {
			return nil, err
		}
		name = id(found)
	}
	n, err := strconv.ParseUint(name, 10, 32)
	return new(int(n)), err
}
