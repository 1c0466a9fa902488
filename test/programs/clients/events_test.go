//go:build unix

package main

import (
	"errors"
	"strings"
	"testing"
)

func TestChecksFindViolations(t *testing.T) {
	valid := "go counted 1\nshell counted 2\ngo holds 5\nshell holds 7\ngo holds 5\ngo added a\nshell ran a\n"
	for _, name := range names {
		valid += name + " saw 1\n" + name + " saw 2\n"
	}
	check := func(text string) error {
		all := parseEvents(text)
		return errors.Join(all.checkCounter("2"), all.checkLock(), all.checkJobs())
	}
	if err := check(valid); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"repeated write": strings.Replace(valid, "go counted 1\n", "", 1),
		"lost write":     valid + "go counted 2\n",
		"repeated event": valid + "python saw 2\n",
		"lost event":     strings.Replace(valid, "python saw 2\n", "", 1),
		"two holders":    valid + "go holds 5\n",
		"shared token":   valid + "go holds 7\n",
		"lost job":       valid + "go added b\n",
	} {
		if check(text) == nil {
			t.Errorf("%s: the checks have found nothing", name)
		}
	}
}
