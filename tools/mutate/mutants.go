package main

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// mutant is a source file in which one condition has a fixed value.
type mutant struct {
	// id depends on no line number, so most mutants keep it when the code changes.
	id         string
	file, pkg  string
	line       int
	source     string // of the unchanged file
	start, end int    // of the condition
	value      bool
}

func (m mutant) condition() string { return strings.Join(strings.Fields(m.source[m.start:m.end]), " ") }

func (m mutant) String() string {
	return fmt.Sprintf("%s:%d: always %v: %s", m.file, m.line, m.value, m.condition())
}

// sample returns n random mutants of the packages in dirs. A larger n only appends mutants.
func sample(dirs []string, seed uint64, n int) ([]mutant, error) {
	var all []mutant
	for _, dir := range dirs {
		pkg, err := build.ImportDir(dir, 0)
		if err != nil {
			return nil, err
		}
		for _, name := range pkg.GoFiles {
			file := filepath.Join(dir, name)
			source, err := os.ReadFile(file)
			if err != nil {
				return nil, err
			}
			mutants, err := mutantsOf(file, string(source), seed)
			if err != nil {
				return nil, err
			}
			all = append(all, mutants...)
		}
	}
	slices.SortFunc(all, func(a, b mutant) int { return cmp.Compare(a.id, b.id) })
	return all[:min(n, len(all))], nil
}

// mutantsOf makes each condition of an if or a case true and false, and takes each operand out of
// && and ||. It skips the test "err != nil", which is no rule of the product.
func mutantsOf(file, source string, seed uint64) (mutants []mutant, _ error) {
	positions := token.NewFileSet()
	syntax, err := parser.ParseFile(positions, file, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	occurrences := map[string]int{}
	add := func(condition ast.Expr, values ...bool) {
		start, end := positions.Position(condition.Pos()), positions.Position(condition.End())
		for _, value := range values {
			m := mutant{file: file, pkg: syntax.Name.Name, line: start.Line, source: source, start: start.Offset, end: end.Offset, value: value}
			if m.condition() == "err != nil" {
				return
			}
			key := fmt.Sprintln(seed, file, m.condition(), value)
			occurrences[key]++
			m.id = fmt.Sprintf("%.6x", sha256.Sum256(fmt.Append(nil, key, occurrences[key])))
			mutants = append(mutants, m)
		}
	}
	for node := range ast.Preorder(syntax) {
		switch node := node.(type) {
		case *ast.IfStmt:
			add(node.Cond, false, true)
		case *ast.SwitchStmt:
			for _, condition := range caseConditions(node) {
				add(condition, false, true)
			}
		case *ast.BinaryExpr:
			if node.Op == token.LAND || node.Op == token.LOR {
				add(node.X, node.Op == token.LAND)
				add(node.Y, node.Op == token.LAND)
			}
		}
	}
	return mutants, nil
}

func caseConditions(s *ast.SwitchStmt) (conditions []ast.Expr) {
	if s.Tag != nil {
		return nil
	}
	for _, clause := range s.Body.List {
		conditions = append(conditions, clause.(*ast.CaseClause).List...)
	}
	return conditions
}
