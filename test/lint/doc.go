// Package lint checks the rules of this project: allowed imports, maximum sizes, line lengths,
// deterministic packages, documentation and tests. Its tests read the whole repository, and report
// the position of each violation.
//
//	go test ./test/lint
package lint

//go:generate go test -run TestAliasesShowTheirFields . -update
