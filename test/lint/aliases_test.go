package lint

import (
	"flag"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the lists of fields into the comments of public aliases")

// fieldsHeading starts the generated part of the comment of an alias. That part reaches to the end
// of the comment.
const fieldsHeading = "//\n// Fields:\n"

// 'go doc' shows no fields for a public type that is declared as another name of an internal
// struct, so its comment must list them.
func TestAliasesShowTheirFields(t *testing.T) {
	tr := loadRoot(t)
	all := declaredTypes(tr)
	rewritten := map[string][]byte{}
	for _, d := range slices.Backward(all) { // an update moves the rest of its file
		if !d.isPublic() || !all.hidesFields(d) {
			continue
		}
		if d.group.Lparen.IsValid() || d.group.Doc == nil {
			t.Error(tr.at(d.file, d, "%s needs a declaration and a comment of its own", d.Name))
			continue
		}
		from, to := tr.fset.Position(d.group.Doc.Pos()).Offset, tr.fset.Position(d.group.Pos()).Offset
		got := string(d.file.source[from:to])
		introduction, _, _ := strings.Cut(got, fieldsHeading)
		want := introduction + fieldsHeading + all.describeFields(t, d)
		switch {
		case got == want:
		case *update:
			source, ok := rewritten[d.file.path]
			if !ok {
				source = d.file.source
			}
			rewritten[d.file.path] = slices.Concat(source[:from], []byte(want), source[to:])
		default:
			t.Error(tr.at(d.file, d, "the comment of %s does not list its current fields; run 'go generate ./test/lint'", d.Name))
		}
	}
	for name, source := range rewritten {
		if err := os.WriteFile(path.Join(root, name), source, 0o600); err != nil {
			t.Error(err)
		}
	}
}

type declaredType struct {
	*ast.TypeSpec
	group *ast.GenDecl
	file  *file
}

func (d *declaredType) isPublic() bool {
	return d.Name.IsExported() && isPublicDir(d.file.dir)
}

type typeList []*declaredType

func declaredTypes(tr *tree) (all typeList) {
	for _, f := range tr.files {
		for _, decl := range f.syntax.Decls {
			group, ok := decl.(*ast.GenDecl)
			if f.test || !ok || group.Tok != token.TYPE {
				continue
			}
			for _, spec := range group.Specs {
				all = append(all, &declaredType{TypeSpec: spec.(*ast.TypeSpec), group: group, file: f})
			}
		}
	}
	return all
}

// find returns the type of this module that the expression e in the file f names, or nil.
func (all typeList) find(f *file, e ast.Expr) *declaredType {
	dir, name := f.dir, types.ExprString(e)
	if qualified, ok := e.(*ast.SelectorExpr); ok {
		for _, spec := range f.syntax.Imports {
			imported, ours := ownImport(spec.Path.Value)
			local := path.Base(imported)
			if spec.Name != nil {
				local = spec.Name.Name
			}
			if ours && local == types.ExprString(qualified.X) {
				dir, name = imported, qualified.Sel.Name
			}
		}
	}
	for _, d := range all {
		if d.file.dir == dir && d.Name.Name == name {
			return d
		}
	}
	return nil
}

// definition follows d through other type names to the declaration that describes its content.
func (all typeList) definition(d *declaredType) *declaredType {
	if next := all.find(d.file, d.Type); next != nil {
		return all.definition(next)
	}
	return d
}

func (all typeList) hidesFields(d *declaredType) bool {
	target := all.find(d.file, d.Type)
	_, isStruct := all.definition(d).Type.(*ast.StructType)
	return isStruct && target != nil && !target.isPublic()
}

// describeFields returns a list in the syntax of doc comments. The descriptions come from the tag
// doc, or from the comment of a field.
func (all typeList) describeFields(t *testing.T, alias *declaredType) string {
	d := all.definition(alias)
	var list strings.Builder
	for _, field := range d.Type.(*ast.StructType).Fields.List {
		description := field.Doc.Text()
		if field.Tag != nil {
			tag := reflect.StructTag(strings.Trim(field.Tag.Value, "`"))
			description += tag.Get("doc")
			if values, ok := strings.CutPrefix(tag.Get("schema"), "enum: ["); ok {
				values, _, _ = strings.Cut(values, "]")
				description += " One of: " + values + "."
			}
			inMillis := strings.Contains(tag.Get("json"), "_ms")
			if inMillis && !strings.HasSuffix(field.Names[0].Name, "Millis") {
				description += " In milliseconds."
			}
		}
		if description != "" {
			description = ": " + description
		}
		if len(field.Names) == 0 {
			name := types.ExprString(field.Type)
			name = name[strings.LastIndexAny(name, "*.")+1:]
			list.WriteString(listItem(name + " " + all.publicName(t, alias, d.file, field.Type) + " (embedded)" + description))
		}
		for _, name := range field.Names {
			if name.IsExported() {
				list.WriteString(listItem(name.Name + " " + all.publicName(t, alias, d.file, field.Type) + description))
			}
		}
	}
	return list.String()
}

// publicName returns the type e of the file f, as a user of the package of alias writes it.
func (all typeList) publicName(t *testing.T, alias *declaredType, f *file, e ast.Expr) string {
	switch e := e.(type) {
	case *ast.StarExpr:
		return "*" + all.publicName(t, alias, f, e.X)
	case *ast.ArrayType:
		return strings.TrimSuffix(types.ExprString(e), types.ExprString(e.Elt)) + all.publicName(t, alias, f, e.Elt)
	case *ast.MapType:
		return "map[" + all.publicName(t, alias, f, e.Key) + "]" + all.publicName(t, alias, f, e.Value)
	}
	target := all.find(f, e)
	if target == nil || target.isPublic() {
		return types.ExprString(e)
	}
	for _, d := range all {
		if d.file.dir == alias.file.dir && d.isPublic() && all.find(d.file, d.Type) == target {
			return d.Name.Name
		}
	}
	t.Errorf("a field of %s has the internal type %s; add an alias for it to %s", alias.Name, target.Name, alias.file.path)
	return target.Name.Name
}

func listItem(text string) (lines string) {
	line := "//   -"
	for word := range strings.FieldsSeq(text) {
		if len(line)+len(word) >= maxCommentColumns {
			lines += line + "\n"
			line = "//    "
		}
		line += " " + word
	}
	return fmt.Sprintln(lines + line)
}
