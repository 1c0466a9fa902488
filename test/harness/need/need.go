// Package need skips tests whose requirements are not met, and reports the reason. Tests must not
// be skipped in any other way. The script .ci/run runs the skipped tests again, with long tests
// enabled and as root. It fails if a test was skipped in all of these runs.
package need

import (
	"os"
	"testing"
)

// IsLong reports whether the long tests run. LONG_TESTS=1 has the effect of the tag long, without
// compiling the tests again.
var IsLong = hasTagLong || os.Getenv("LONG_TESTS") == "1"

// That skips the test unless ok is true. For example, need.That(t, hasGit, "git") skips it with the
// message "needs git".
func That(t testing.TB, ok bool, what string) {
	t.Helper()
	if !ok {
		t.Skip("needs " + what)
	}
}

// Long skips a test that takes seconds, unless the build tag long or LONG_TESTS=1 is set.
func Long(t testing.TB) {
	t.Helper()
	That(t, IsLong, "the tag long: go test -tags long")
}

// Root skips the test unless it runs as the user root.
func Root(t testing.TB) {
	t.Helper()
	That(t, os.Geteuid() == 0, "root")
}

// EachUser runs a test whose result depends on whether the process runs as root. It creates the
// subtests "user" and "root", and skips the one that does not match the current user.
func EachUser(t *testing.T, test func(t *testing.T, root bool)) {
	t.Run("user", func(t *testing.T) {
		That(t, os.Geteuid() != 0, "a user other than root")
		test(t, false)
	})
	t.Run("root", func(t *testing.T) {
		Root(t)
		test(t, true)
	})
}
