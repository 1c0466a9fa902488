package lint

import (
	"bytes"
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strings"
)

// libraryErrors lists the files that may examine the message text of an error from another module,
// because that error has no type that they could check.
var libraryErrors = []string{
	"client/errors.go", "client/failure.go", // gRPC, net/http, crypto/tls, and released members
	"internal/api/etcdapi/gateway/gateway.go",  // protojson
	"internal/config/render/render.go",         // text/template
	"internal/config/configfile/yamlsyntax.go", // the YAML parser
	"internal/daemon/failedstart.go",           // the YAML parser
	"internal/registry/probe.go",               // net/http
	"internal/server/conn/handshake.go",        // crypto/tls
	"internal/server/conn/split.go",            // crypto/tls
	"internal/sys/tlserr/tlserr.go",            // crypto/tls
	"internal/diagnosis/clients/causes.go",     // gRPC
	"service/check.go",                         // encoding/json
}

// shortensErrors is the path of a file that is exempt from the rule against inspecting error texts.
// That file needs the texts to remove repeated parts before printing them.
const shortensErrors = "internal/cli/clierr/errors.go"

var searchFunction = regexp.MustCompile(`^(Contains|Has(Prefix|Suffix)|(Last)?Index|Cut|EqualFold|MatchString|FindString)`)

// checkErrorTexts reports product code that searches the message of an error, or compares it with a
// constant text.
func checkErrorTexts(t *tree) (out []finding) {
	for _, f := range t.files {
		product := !f.test && !inDirectory(f.dir, "test") && !inDirectory(f.dir, "kv/kvtest")
		if !product || f.path == shortensErrors || slices.Contains(libraryErrors, f.path) {
			continue
		}
		for _, decl := range f.syntax.Decls {
			texts := errorTexts{}
			for n := range ast.Preorder(decl) {
				if texts.visit(n) {
					out = append(out, t.at(f, n, "decide by the type of an error, not by its text; for errors of other modules, see libraryErrors"))
				}
			}
		}
	}
	return out
}

// errorTexts is a set of variable names in the function being linted. Each of these variables holds
// the text of an error.
type errorTexts map[string]bool

// visit reports whether the syntax node n searches or compares the text of an error. If n is an
// assignment, visit records which of the assigned variables now hold such a text.
func (texts errorTexts) visit(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			if name, ok := n.Lhs[i].(*ast.Ident); ok {
				texts[name.Name] = texts.isMessage(value)
			}
		}
	case *ast.CallExpr:
		function, ok := n.Fun.(*ast.SelectorExpr)
		return ok && searchFunction.MatchString(function.Sel.Name) && slices.ContainsFunc(n.Args, texts.isMessage)
	case *ast.BinaryExpr:
		literal, ok := n.Y.(*ast.BasicLit)
		return ok && literal.Value != `""` && (n.Op == token.EQL || n.Op == token.NEQ) && texts.isMessage(n.X)
	case *ast.SwitchStmt:
		return texts.isMessage(n.Tag)
	}
	return false
}

func (texts errorTexts) isMessage(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return texts[e.Name]
	case *ast.CallExpr:
		method, ok := e.Fun.(*ast.SelectorExpr)
		return ok && len(e.Args) == 0 && (method.Sel.Name == "Error" || method.Sel.Name == "Message")
	}
	return false
}

// embedded lists the packages that other programs use as libraries. Their errors must not suggest a
// concord command, because the users of such a program may not have that command.
var embedded = strings.Fields(`. kv client config coord history service server internal/api/wire internal/cluster internal/journal
	internal/member internal/setup/profile internal/registry internal/replica internal/state internal/storage`)

// statusReports lists the functions that describe the cluster status to operators. They are exempt
// from the rule that error messages must not suggest a concord command.
var statusReports = []string{
	"kv.Health", "kv.keyFindings", "kv.dataFindings", "kv.majorityAdvice", "kv.keyFileAdvice", "internal/api/wire.newerBackups",
}

// checkCommandAdvice reports string literals that mention a concord command in the packages that
// other programs use as libraries. The users of such a program may not have that command.
func checkCommandAdvice(t *tree) (out []finding) {
	for _, f := range t.files {
		if f.test || !slices.ContainsFunc(embedded, func(dir string) bool { return inDirectory(f.dir, dir) }) {
			continue
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if literal, ok := n.(*ast.BasicLit); ok && strings.Contains(literal.Value, "'concord ") {
				out = append(out, t.at(f, n, "a library must not advise a command; add a hint in internal/cli/clierr"))
			}
			function, ok := n.(*ast.FuncDecl)
			return !ok || !slices.Contains(statusReports, f.dir+"."+function.Name.Name)
		})
	}
	return out
}

// checkSentences reports code that searches or extends the sentence of a finding. Only the adapter
// for earlier releases may do that.
func checkSentences(t *tree) (out []finding) {
	isSentence := func(e ast.Expr) bool {
		field, ok := e.(*ast.SelectorExpr)
		return ok && slices.Contains([]string{"Problem", "FirstProblem", "Evidence", "Next"}, field.Sel.Name)
	}
	for _, f := range t.files {
		hasFindings := inDirectory(f.dir, "internal/diagnosis") || bytes.Contains(f.source, []byte("Finding"))
		if f.test || !hasFindings || inDirectory(f.dir, "test") || f.dir == "internal/diagnosis/released" {
			continue
		}
		for n := range ast.Preorder(f.syntax) {
			switch n := n.(type) {
			case *ast.CallExpr:
				function, ok := n.Fun.(*ast.SelectorExpr)
				if ok && searchFunction.MatchString(function.Sel.Name) && len(n.Args) > 0 && isSentence(n.Args[0]) {
					out = append(out, t.at(f, n, "decide by the kind, the member or the cause of a finding, not by its words"))
				}
			case *ast.AssignStmt:
				if n.Tok == token.ADD_ASSIGN && isSentence(n.Lhs[0]) && f.dir != "internal/diagnosis" && f.path != "kv/health.go" {
					out = append(out, t.at(f, n, "do not extend the sentence of a finding; use diagnosis.AddEvidence or diagnosis.Advise"))
				}
			}
		}
	}
	return out
}
