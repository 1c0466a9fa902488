// Package changelog decides whether CHANGELOG.md explains a break of an interface of the last
// release. It does if its newest section has the name of the break in backticks. tools/apicheck and
// sdk/python/tests/released_names.py have the same rule.
package changelog

import (
	"errors"
	"fmt"
	"strings"
)

// Break is a change that can stop a program that follows the manual of the last release.
type Break struct {
	Name    string // the text that the changelog must have in backticks
	Problem string
}

// Check returns an error for each break that the changelog does not name.
func Check(changelog string, breaks []Break) error {
	_, section, _ := strings.Cut(changelog, "\n## ")
	section, _, _ = strings.Cut(section, "\n## ")
	var errs []error
	for _, b := range breaks {
		if !strings.Contains(section, "`"+b.Name+"`") {
			errs = append(errs, fmt.Errorf("%s; undo this, or write `%s` with the upgrade step in the newest section of CHANGELOG.md",
				b.Problem, b.Name))
		}
	}
	return errors.Join(errs...)
}
