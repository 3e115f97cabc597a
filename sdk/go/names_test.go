package homing_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const namesFile = "public-names.txt"

// HOMING_UPDATE_GOLDEN=1 records new names. Removing or changing one always fails.
func TestPublicNamesAreKept(t *testing.T) {
	names := append(publicNames(t, "."), publicNames(t, "homingtest")...)
	slices.Sort(names)
	promised := slices.Collect(strings.Lines(string(must(os.ReadFile(namesFile))(t))))
	for _, name := range promised {
		if !slices.Contains(names, name) {
			t.Errorf("removed or changed: %s", name)
		}
	}
	if os.Getenv("HOMING_UPDATE_GOLDEN") != "" && !t.Failed() {
		check(t, os.WriteFile(namesFile, []byte(strings.Join(names, "")), 0o644))
		return
	}
	for _, name := range names {
		if !slices.Contains(promised, name) {
			t.Errorf("not in %s (set HOMING_UPDATE_GOLDEN=1 to add it): %s", namesFile, name)
		}
	}
}

// publicNames returns a line with the name and type of each exported declaration and field.
func publicNames(t *testing.T, dir string) (names []string) {
	for _, path := range must(filepath.Glob(filepath.Join(dir, "*.go")))(t) {
		file := must(parser.ParseFile(token.NewFileSet(), path, nil, 0))(t)
		if strings.HasSuffix(path, "_test.go") || !ast.FileExports(file) {
			continue
		}
		ast.Inspect(file, func(node ast.Node) bool {
			declared := declarations(node)
			for _, line := range declared {
				if ast.IsExported(line) {
					names = append(names, file.Name.Name+"."+line+"\n")
				}
			}
			return declared == nil
		})
	}
	return names
}

func declarations(node ast.Node) (lines []string) {
	switch node := node.(type) {
	case *ast.FuncDecl:
		line := node.Name.Name + " " + types.ExprString(node.Type)
		if node.Recv != nil {
			line = strings.TrimPrefix(types.ExprString(node.Recv.List[0].Type), "*") + "." + line
		}
		return []string{line}
	case *ast.ValueSpec:
		return []string{node.Names[0].Name + " " + types.ExprString(node.Type)}
	case *ast.TypeSpec:
		lines = []string{node.Name.Name}
		if structure, ok := node.Type.(*ast.StructType); ok {
			for _, field := range structure.Fields.List {
				line := node.Name.Name + "."
				for _, name := range field.Names {
					line += name.Name + " "
				}
				lines = append(lines, line+types.ExprString(field.Type))
			}
		}
	}
	return lines
}
