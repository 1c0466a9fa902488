package render

import (
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"text/template"

	"golang.org/x/text/cases"
	"golang.org/x/text/language"
)

// textFunctions returns the template functions for strings. They take the string as their last
// argument, so that they work in a pipeline such as {{ .Name | trimPrefix "a" }}.
func textFunctions() template.FuncMap {
	return template.FuncMap{
		"env": os.Getenv, "mustEnv": mustEnv, "envOrDefault": envOrDefault,
		"toLower": strings.ToLower, "toUpper": strings.ToUpper, "trimSpace": strings.TrimSpace,
		"toTitle":    func(text string) string { return cases.Title(language.Und, cases.NoLower).String(text) },
		"trim":       func(characters, text string) string { return strings.Trim(text, characters) },
		"trimPrefix": func(prefix, text string) string { return strings.TrimPrefix(text, prefix) },
		"trimSuffix": func(suffix, text string) string { return strings.TrimSuffix(text, suffix) },
		"replaceAll": replaceAll, "join": join,
		"split": split, "splitToMap": splitToMap, "indent": indent,
		"regexMatch": regexp.MatchString, "regexReplaceAll": regexReplaceAll,
		"hostPort":  hostPort,
		"md5sum":    func(text string) string { return fmt.Sprintf("%x", md5.Sum([]byte(text))) },
		"sha256Hex": func(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) },
		"hmacSHA256Hex": func(message, key string) string {
			mac := hmac.New(sha256.New, []byte(key))
			_, _ = mac.Write([]byte(message)) // never fails
			return hex.EncodeToString(mac.Sum(nil))
		},
	}
}

// hostPort joins a host and a port to host:port. The port can be a number of any type, or a string.
func hostPort(host string, port any) (string, error) {
	n, err := strconv.ParseUint(strings.TrimSpace(fmt.Sprint(port)), 10, 16)
	if err != nil {
		return "", errors.New("the port must be a number from 0 to 65535")
	}
	return net.JoinHostPort(host, strconv.FormatUint(n, 10)), nil
}

func mustEnv(name string) (string, error) {
	if value := os.Getenv(name); value != "" {
		return value, nil
	}
	return "", fmt.Errorf("the environment variable %s is not set, or empty", name)
}

func envOrDefault(name, fallback string) string {
	if value, set := os.LookupEnv(name); set {
		return value
	}
	return fallback
}

// split splits text at each separator. It trims white space around the whole text, but not around
// the parts.
func split(separator, text string) []string {
	text = strings.TrimSpace(text)
	if text == "" {
		return []string{}
	}
	return strings.Split(text, separator)
}

func splitToMap(between, within, text string) map[string]string {
	values := map[string]string{}
	for _, item := range split(between, text) {
		if name, value, ok := strings.Cut(item, within); ok {
			values[name] = value
		}
	}
	return values
}

// indent does not change empty lines.
func indent(spaces int, text string) (string, error) {
	switch {
	case spaces < 0:
		return "", errors.New("the number of spaces is negative")
	case spaces > maxOutputBytes/(1+strings.Count(text, "\n")):
		return "", errLargeOutput
	}
	var b strings.Builder
	for line := range strings.Lines(text) {
		if line != "\n" {
			b.WriteString(strings.Repeat(" ", spaces))
		}
		b.WriteString(line)
	}
	return b.String(), nil
}

func replaceAll(from, to, text string) (string, error) {
	if len(to) > maxOutputBytes/max(1, strings.Count(text, from)) {
		return "", errLargeOutput
	}
	return strings.ReplaceAll(text, from, to), nil
}

func join(separator string, parts []string) (string, error) {
	if len(separator) > maxOutputBytes/max(1, len(parts)-1) {
		return "", errLargeOutput
	}
	return strings.Join(parts, separator), nil
}

func regexReplaceAll(pattern, replacement, text string) (string, error) {
	re, err := regexp.Compile(pattern)
	if err != nil {
		return "", err
	}
	// Each $ inserts at most the whole match.
	size, references := int64(0), int64(strings.Count(replacement, "$"))
	re.ReplaceAllStringFunc(text, func(match string) string {
		size += int64(len(replacement)) + references*int64(len(match))
		return ""
	})
	if size > maxOutputBytes {
		return "", errLargeOutput
	}
	return re.ReplaceAllString(text, replacement), nil
}
