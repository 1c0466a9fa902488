package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// readManual returns the pages for users of the source tree in dir, as one text.
func readManual(dir string) (string, error) {
	var manual strings.Builder
	for _, pattern := range []string{"README.md", "docs/start/*.md", "docs/guides/*.md", "docs/reference/*.md", "api/*.md"} {
		files, _ := filepath.Glob(filepath.Join(dir, pattern)) // the patterns are valid
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				return "", err
			}
			manual.Write(text)
		}
	}
	return manual.String(), nil
}

// usesOf returns the rest of each line of text in which the command with this path follows
// 'concord', 'concord help' or a backtick.
func usesOf(text string, path []string) []string {
	return regexp.MustCompile("(?m)(?:concord |concord help |`)"+strings.Join(path, " ")+"(?:[ `'].*)?$").FindAllString(text, -1)
}

var (
	flagName     = regexp.MustCompile(`--[a-z][a-z0-9-]*`)
	variableName = regexp.MustCompile(`\bCONCORD_[A-Z0-9_]*[A-Z0-9]\b`)
	metricEntry  = regexp.MustCompile("(?m)^(?:\\| )?`([a-z_0-9]+)[{`]")
)

// findAll returns the different matches of a pattern, in sorted order.
func findAll(pattern *regexp.Regexp, text string) []string {
	return slices.Compact(slices.Sorted(slices.Values(pattern.FindAllString(text, -1))))
}

// readMetrics returns the names of the metrics of the source tree in dir. It reads the generated
// list in the manual, which the tests of internal/telemetry compare with the program.
func readMetrics(dir string) (names []string, err error) {
	page, err := os.ReadFile(filepath.Join(dir, "docs/reference/telemetry.md"))
	if err != nil {
		return nil, err
	}
	_, list, _ := strings.Cut(string(page), "\n## All metrics\n")
	for _, match := range metricEntry.FindAllStringSubmatch(list, -1) {
		names = append(names, match[1])
	}
	return names, nil
}
