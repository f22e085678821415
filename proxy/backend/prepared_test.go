package backend

import (
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"weak"
)

func TestStatementsAreBoundedByBytes(t *testing.T) {
	const size, large = 500, 100_000
	for name, intern := range map[string]func(*Statements, string){
		"text":  func(s *Statements, sql string) { s.Intern(sql+strings.Repeat(" ", large), nil, 1, NoSettings) },
		"types": func(s *Statements, sql string) { s.Intern(sql, make([]byte, large), 1, NoSettings) },
		"setting": func(s *Statements, sql string) {
			s.Intern(sql, nil, 1, NoSettings.With("search_path", strings.Repeat("x", large)))
		},
		"description": func(s *Statements, sql string) {
			s.Intern(sql, nil, 1, NoSettings).Describe(&Description{Columns: make([]byte, large)})
		},
	} {
		s := NewStatements(size)
		for i := range 100 {
			intern(s, "SELECT "+strconv.Itoa(i))
		}
		s.cache.CleanUp()
		if n, most := s.cache.EstimatedSize(), size*statementBytes/large; n < 1 || n > most || s.Len() > size {
			t.Errorf("a large %s: %d statements are held and count as %d, want 1 to %d that count as %d at most", name, n, s.Len(), most, size)
		}
	}
}

func TestStatementsForgetBefore(t *testing.T) {
	s := NewStatements(100)
	old, current := s.Intern("SELECT 1", nil, 1, NoSettings), s.Intern("SELECT 1", nil, 2, NoSettings)
	s.ForgetBefore(2)
	if s.Intern("SELECT 1", nil, 1, NoSettings) == old || s.Intern("SELECT 1", nil, 2, NoSettings) != current {
		t.Error("ForgetBefore(2) must drop the statement of generation 1, and keep that of 2")
	}
}

func TestBackendKeepsNoText(t *testing.T) {
	var limits atomic.Pointer[Limits]
	limits.Store(&Limits{Statements: 2})
	c := &Conn{pool: &Pool{limits: &limits}}
	s := NewStatements(1).Own("SELECT 1", nil)
	c.Hold(s)
	c.Spoil(s)
	name, left := s.Name, weak.Make(s)
	runtime.GC()
	if left.Value() != nil {
		t.Error("the backend keeps a statement alive that no client has")
	}
	if out := c.Hold(&Statement{Name: name}); out != name {
		t.Errorf("Hold = %q, want the spoiled %q", out, name)
	}
}
