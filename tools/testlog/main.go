// Command testlog follows the skipped tests through several runs of the go command.
//
//	go test -json ./... | testlog add FILE    prints the usual output, and adds the results to FILE
//	testlog args FILE                         prints the arguments of go test for the tests that have not run, one per line
//	testlog skipped FILE                      prints these tests with their reasons
package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: testlog add|args|skipped FILE")
	}
	if err := run(os.Args[1], os.Args[2], os.Stdin, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

// results maps "PACKAGE TEST" to the reason why the test was skipped, or to "" if it has run at
// least once.
type results map[string]string

func run(command, file string, in io.Reader, out io.Writer) error {
	all := results{}
	data, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(data, &all)
	}
	if err != nil && (command != "add" || !errors.Is(err, fs.ErrNotExist)) {
		return err
	}
	switch command {
	case "add":
		if err := all.add(in, out); err != nil {
			return err
		}
		data, _ = json.Marshal(all) // only strings
		return os.WriteFile(file, data, 0o600)
	case "args":
		all.printArgs(out)
	case "skipped":
		for _, name := range all.skipped() {
			fmt.Fprintf(out, "%s: %s\n", name, all[name])
		}
	default:
		return fmt.Errorf("unknown command %q", command)
	}
	return nil
}

// add reads the output of 'go test -json' from in, records which tests were skipped and which have
// run, and prints readable output to out.
func (all results) add(in io.Reader, out io.Writer) error {
	running := map[string][]string{} // the output of each test
	for events := json.NewDecoder(in); events.More(); {
		var e struct{ Action, Package, Test, Output string }
		if err := events.Decode(&e); err != nil {
			return err
		}
		name := e.Package + " " + e.Test
		switch {
		case strings.HasPrefix(e.Output, "=== "), strings.Contains(e.Output, "--- SKIP"), e.Output == "PASS\n":
		case e.Test == "":
			fmt.Fprint(out, e.Output)
		case e.Action == "output":
			running[name] = append(running[name], e.Output)
		case e.Action == "skip":
			if reason, seen := all[name]; !seen || reason != "" {
				all[name] = lastLine(running[name])
			}
			delete(running, name)
		case e.Action == "fail":
			fmt.Fprint(out, strings.Join(running[name], ""))
			fallthrough
		case e.Action == "pass":
			all[name] = ""
			delete(running, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(running)) { // a timeout or a crash has ended their program
		fmt.Fprintf(out, "unfinished: %s\n%s", name, strings.Join(running[name], ""))
	}
	return nil
}

func lastLine(output []string) string {
	text := strings.TrimSpace(strings.Join(output, ""))
	return cmp.Or(strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:]), "no reason")
}

func (all results) skipped() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return all[name] == "" })
}

func (all results) printArgs(out io.Writer) {
	var packages, patterns []string
	for _, name := range all.skipped() {
		pkg, test, _ := strings.Cut(name, " ")
		packages = append(packages, pkg)
		patterns = append(patterns, "^"+strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^")+"$")
	}
	if len(packages) > 0 {
		fmt.Fprintf(out, "-run=%s\n%s\n", strings.Join(patterns, "|"), strings.Join(slices.Compact(packages), "\n"))
	}
}
