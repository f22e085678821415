package policy

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// checked has the packages whose types are known, by the path that imports name.
type checked map[string]*types.Package

func (c checked) Import(path string) (*types.Package, error) { return c[path], nil }

// TestShardctlTypeChecksForMacOS stands in for a cross build, for which the SQL parser would need Apple's C headers.
func TestShardctlTypeChecksForMacOS(t *testing.T) {
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,CgoFiles", "shardproxy/cmd/shardctl")
	list.Env, list.Stderr = append(os.Environ(), "GOOS=darwin", "GOARCH=arm64", "CGO_ENABLED=1"), t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	known, positions := checked{"unsafe": types.Unsafe}, token.NewFileSet()
	for packages := json.NewDecoder(bytes.NewReader(out)); packages.More(); { // each comes after its imports
		var p struct {
			ImportPath, Dir   string
			GoFiles, CgoFiles []string
		}
		if err := packages.Decode(&p); err != nil {
			t.Fatal(err)
		}
		if p.ImportPath == "unsafe" {
			continue
		}
		var files []*ast.File
		for _, name := range append(p.GoFiles, p.CgoFiles...) {
			file, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		ours := strings.HasPrefix(p.ImportPath, "shardproxy/")
		config := types.Config{Importer: known, FakeImportC: true, IgnoreFuncBodies: !ours, Error: func(err error) {
			if ours {
				t.Error(err)
			}
		}}
		known[p.ImportPath], _ = config.Check(p.ImportPath, positions, files, nil)
	}
}
