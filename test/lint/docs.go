package lint

import (
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strings"
)

func checkPackageDocs(t *tree) []finding {
	var out []finding
	for dir, files := range t.packages() {
		documented := false
		for _, f := range files {
			doc := f.syntax.Doc.Text()
			want := "Package " + f.syntax.Name.Name + " "
			if f.syntax.Name.Name == "main" {
				want = ""
			}
			documented = documented || doc != "" && strings.HasPrefix(doc, want)
		}
		if !documented {
			out = append(out, finding{files[0].path, 1, "package " + dir + " has no package comment"})
		}
	}
	return out
}

// checkDocs reports exported names of public packages without a comment. A comment on a group of
// declarations applies to the whole group. A method that implements an interface needs no comment,
// because the interface describes it.
func checkDocs(t *tree) []finding {
	var out []finding
	for _, f := range t.files {
		if f.test || f.generated || f.syntax.Name.Name == "main" || !isPublicDir(f.dir) {
			continue
		}
		for _, decl := range f.syntax.Decls {
			switch decl := decl.(type) {
			case *ast.FuncDecl:
				if decl.Doc == nil && t.needsComment(f, decl) {
					out = append(out, t.at(f, decl, "exported %s has no comment", decl.Name.Name))
				}
			case *ast.GenDecl:
				out = append(out, t.undocumented(f, decl)...)
			}
		}
	}
	return out
}

func isPublicDir(dir string) bool {
	return !slices.Contains(strings.Split(dir, "/"), "internal") && !inDirectory(dir, "test")
}

func (t *tree) needsComment(f *file, fn *ast.FuncDecl) bool {
	if fn.Recv == nil {
		return fn.Name.IsExported()
	}
	receiver := receiverName(fn)
	return fn.Name.IsExported() && ast.IsExported(receiver) && !t.implementations[f.dir+"."+receiver+"."+fn.Name.Name]
}

// onlyImplements matches a comment that says nothing more than, for example, "Read implements
// io.Reader".
var onlyImplements = regexp.MustCompile(`^\w+ implements (the )?(interface )?[\w.\[\]]+((,| and|, and) [\w.\[\]]+)*( interface\.?)?$`)

// checkEmptyComments reports method comments that say nothing except which interface the method
// implements.
func checkEmptyComments(t *tree) []finding {
	var out []finding
	for _, f := range t.files {
		for _, decl := range f.syntax.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if ok && fn.Recv != nil && !f.generated && onlyImplements.MatchString(strings.Join(strings.Fields(fn.Doc.Text()), " ")) {
				out = append(out, t.at(f, fn.Doc, "the comment of %s only names an interface: delete it", fn.Name.Name))
			}
		}
	}
	return out
}

// receiverName returns the name of a method's receiver type, such as "T" for the receiver *T.
func receiverName(fn *ast.FuncDecl) string {
	typ := fn.Recv.List[0].Type
	for {
		switch x := typ.(type) {
		case *ast.StarExpr:
			typ = x.X
		case *ast.IndexExpr:
			typ = x.X
		case *ast.IndexListExpr:
			typ = x.X
		case *ast.Ident:
			return x.Name
		default:
			return ""
		}
	}
}

func (t *tree) undocumented(f *file, gen *ast.GenDecl) []finding {
	if gen.Doc != nil || gen.Tok == token.IMPORT {
		return nil
	}
	var out []finding
	for _, spec := range gen.Specs {
		switch spec := spec.(type) {
		case *ast.TypeSpec:
			if spec.Name.IsExported() && spec.Doc == nil && spec.Comment == nil {
				out = append(out, t.at(f, spec, "exported %s has no comment", spec.Name.Name))
			}
		case *ast.ValueSpec:
			if spec.Names[0].IsExported() && spec.Doc == nil && spec.Comment == nil {
				out = append(out, t.at(f, spec, "exported %s has no comment", spec.Names[0].Name))
			}
		}
	}
	return out
}
