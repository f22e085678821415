package manual

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	root = "../.."

	// guideWordsMax keeps the guides readable from beginning to end. Exceptions belong in docs/reference.
	guideWordsMax = 15000
)

var (
	codeBlock   = regexp.MustCompile("(?ms)^```.*?^```")
	codeSpan    = regexp.MustCompile("`[^`\n]*`")
	link        = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^\pL\pN _-]`)
	pageName    = regexp.MustCompile(`\bdocs/[\w/-]+\.md`)
)

func TestLinksResolve(t *testing.T) {
	linked := map[string]bool{}
	pages := append(glob(t, "docs/*/*.md"), glob(t, "docs/*.md")...)
	for _, page := range append([]string{"README.md", "CONTRIBUTING.md", "bench/README.md"}, pages...) {
		prose := codeSpan.ReplaceAllString(codeBlock.ReplaceAllString(read(t, page), ""), "")
		for _, match := range link.FindAllStringSubmatch(prose, -1) {
			if strings.Contains(match[1], "://") {
				continue
			}
			file, anchor, hasAnchor := strings.Cut(match[1], "#")
			target := page
			if file != "" {
				target = path.Join(path.Dir(page), file)
			}
			if !exists(target) {
				t.Errorf("%s links to %s, which does not exist", page, match[1])
			} else if hasAnchor && !slices.Contains(anchors(read(t, target)), anchor) {
				t.Errorf("%s links to %s, but that page has no such heading", page, match[1])
			}
			if path.Base(page) == "README.md" {
				linked[target] = true
			}
		}
	}
	for _, page := range pages {
		if !linked[page] {
			t.Errorf("no README.md lists %s", page)
		}
	}
}

// Hints, comments and configuration files name pages by their path from the root.
func TestNamedPagesExist(t *testing.T) {
	named := 0
	err := fs.WalkDir(os.DirFS(root), ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && file != "." && (entry.Name()[0] == '.' || file == "bin"):
			return fs.SkipDir
		case file != "Makefile" && !slices.Contains([]string{".go", ".sql", ".toml", ".yml", ".json", ".sh"}, path.Ext(file)):
			return nil
		}
		for _, page := range pageName.FindAllString(read(t, file), -1) {
			named++
			if !exists(page) {
				t.Errorf("%s names %s, which does not exist", file, page)
			}
		}
		return nil
	})
	if err != nil || named == 0 {
		t.Errorf("the search found %d names of pages, error %v", named, err)
	}
}

func TestGuidesStayShort(t *testing.T) {
	words := 0
	for _, folder := range []string{"start", "applications", "operate"} {
		pages := glob(t, "docs/"+folder+"/*.md")
		if len(pages) == 0 {
			t.Errorf("docs/%s has no pages", folder)
		}
		for _, page := range pages {
			words += len(strings.Fields(read(t, page)))
		}
	}
	if words > guideWordsMax {
		t.Errorf("the guides have %d words, want at most %d: move exceptions to docs/reference", words, guideWordsMax)
	}
}

func TestAnchors(t *testing.T) {
	page := "# INSERT … SELECT\n```\n# a comment\n```\n## `pg_dump`, again\n### Errors\n### Errors\n"
	want := []string{"insert--select", "pg_dump-again", "errors", "errors-1"}
	if got := anchors(page); !slices.Equal(got, want) {
		t.Errorf("anchors(%q) = %q, want %q", page, got, want)
	}
}

// anchors returns the anchors that GitHub gives the headings of a page.
func anchors(page string) []string {
	var all []string
	seen := map[string]int{}
	for _, match := range heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(page, ""), -1) {
		anchor := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(match[1]), ""), " ", "-")
		earlier := seen[anchor]
		seen[anchor]++
		if earlier > 0 {
			anchor += "-" + strconv.Itoa(earlier)
		}
		all = append(all, anchor)
	}
	return all
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := fs.ReadFile(os.DirFS(root), file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func glob(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := fs.Glob(os.DirFS(root), pattern)
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func exists(file string) bool {
	_, err := fs.Stat(os.DirFS(root), file)
	return err == nil
}
