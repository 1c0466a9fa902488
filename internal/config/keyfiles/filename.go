package keyfiles

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/config/configfile"
)

// maxNameBytes is the maximum length of a file name on common file systems.
const maxNameBytes = 255

var escapedByte = regexp.MustCompile(`%[0-9A-Fa-f]{2}`)

// keyOf converts the path of a file to the key that the file represents. The path is
// slash-separated and relative to the configuration's directory. keyOf decodes escapes such as %20,
// which allow any key to be written as a file name.
func keyOf(path string) string {
	return escapedByte.ReplaceAllStringFunc(path, func(escaped string) string {
		var b byte
		_, _ = fmt.Sscanf(escaped, "%%%02x", &b) // the pattern contains only valid digits
		return string([]byte{b})
	})
}

// fileNames returns the path of the file for each key, with slashes. The names are valid on Linux,
// macOS and Windows, also if the file system does not distinguish between upper and lower case.
func fileNames(keys []string) ([]string, error) {
	return escapedNames(keys, func(name string, _, foldedTwice bool) string { return fileName(name, foldedTwice) })
}

// localNames is like fileNames, but escapes a name only if the operating system goos cannot use it
// unchanged as a file name.
func localNames(keys []string, goos string) ([]string, error) {
	names, err := escapedNames(keys, localName(goos, false))
	if err != nil { // an escaped name may equal another key
		return escapedNames(keys, localName(goos, true))
	}
	return names, nil
}

func localName(goos string, escapePercent bool) func(name string, top, foldedTwice bool) string {
	return func(name string, top, foldedTwice bool) string {
		special := name == "." || name == ".." || strings.ContainsAny(name, "/\x00") || top && ownName(name) ||
			escapePercent && escapedByte.MatchString(name)
		switch goos {
		case "windows":
			special = special || reservedName.MatchString(name) || strings.ContainsAny(name[len(name)-1:], ". ") ||
				strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || strings.ContainsRune(`\<>:"|?*`, r) })
			fallthrough
		case "darwin":
			special = special || foldedTwice || !utf8.ValidString(name)
		}
		if special {
			return fileName(name, foldedTwice)
		}
		return name
	}
}

// escapedNames converts each key to a file path. The callback escapes one element of a path.
func escapedNames(keys []string, escape func(name string, top, foldedTwice bool) string) ([]string, error) {
	paths := configfile.SplitKeys(keys)
	// Group the file names that are in the same directory and differ only in upper and lower case.
	names := map[string]map[string]bool{}
	each := func(parts []string, f func(name, folded string)) {
		dir := ""
		for _, name := range parts {
			f(name, dir+strings.Map(foldCase, name))
			dir += name + "/"
		}
	}
	for _, parts := range paths {
		each(parts, func(name, folded string) {
			if names[folded] == nil {
				names[folded] = map[string]bool{}
			}
			names[folded][name] = true
		})
	}
	out := make([]string, len(keys))
	origins := map[string]string{} // from the path of each file and directory to its part of a key
	for i, parts := range paths {
		var encoded []string
		each(parts, func(name, folded string) {
			// The last argument is true if the directory has two names that differ only in case,
			// such as "Port" and "port".
			encoded = append(encoded, escape(name, len(encoded) == 0, len(names[folded]) > 1))
		})
		for j, name := range encoded {
			path, origin := strings.Join(encoded[:j+1], "/"), strings.Join(parts[:j+1], "/")
			if other, exists := origins[path]; exists && other != origin {
				return nil, &configfile.KeyError{Key: keys[i], Err: fmt.Errorf("the file name %s is also the name for %q", path, other)}
			}
			origins[path] = origin
			if len(name) > maxNameBytes {
				err := fmt.Errorf("the file name would have %d bytes; file systems allow %d", len(name), maxNameBytes)
				return nil, &configfile.KeyError{Key: keys[i], Err: err}
			}
		}
		out[i] = strings.Join(encoded, "/")
	}
	return out, nil
}

// foldCase returns the same rune for all runes that differ only in case.
func foldCase(r rune) rune {
	least := r
	for next := unicode.SimpleFold(r); next != r; next = unicode.SimpleFold(next) {
		least = min(least, next)
	}
	return unicode.ToLower(least)
}

// reservedName matches names that Windows reserves for devices.
// Source: learn.microsoft.com/windows/win32/fileio/naming-a-file.
var reservedName = regexp.MustCompile(`(?i)^(con|prn|aux|nul|(com|lpt)[0-9¹²³])([. ]|$)`)

// fileName escapes the bytes of name that a file system could reject or change. If foldedTwice is
// true, it also escapes upper-case letters, so that "Port" and "port" can share a directory.
func fileName(name string, foldedTwice bool) string {
	reserved := reservedName.MatchString(name) || ignoredName(name)
	var b strings.Builder
	for i, r := range name {
		size := utf8.RuneLen(r)
		if r == utf8.RuneError && !strings.HasPrefix(name[i:], string(utf8.RuneError)) {
			size = 1
		}
		last := i+size == len(name)
		switch {
		case i == 0 && reserved, last && strings.ContainsRune(". ~", r), foldedTwice && r != foldCase(r),
			strings.ContainsRune(`%/\<>:"|?*`, r), r < ' ', r >= 0x7f && !unicode.IsLetter(r) && !unicode.IsDigit(r):
			for _, c := range []byte(name[i : i+size]) {
				fmt.Fprintf(&b, "%%%02X", c)
			}
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

// ignoredName reports whether a file or directory is not part of a configuration: it is hidden, or
// an editor, a file manager or an office program has created it for its own use.
func ignoredName(name string) bool {
	lower := strings.ToLower(name)
	return strings.HasPrefix(name, ".") || strings.HasSuffix(name, "~") || strings.HasPrefix(name, "~$") ||
		len(name) > 2 && name[0] == '#' && name[len(name)-1] == '#' || lower == "thumbs.db" || lower == "desktop.ini"
}
