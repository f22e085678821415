// Package deepsize estimates the memory that a value keeps alive, so that a cache can be bounded in bytes.
package deepsize

import (
	"reflect"
	"strings"
	"unsafe"
)

// Counter adds up values. A value behind several pointers counts once. It does not look into functions, channels, atomic
// pointers and the internals of protobuf. Others may read the values meanwhile, but only change their atomic fields.
type Counter struct {
	Bytes int
	// Text is a string of which others may be parts. A part keeps all of Text alive, so Text counts once in their place.
	Text string
	// Shared reports whether the target of a pointer of this type belongs to somebody else, and does not count. It may be nil.
	Shared func(reflect.Type) bool

	seen     map[unsafe.Pointer]bool
	textSeen bool
}

// Of returns the bytes of v and of all that it refers to.
func Of(v any) int {
	var c Counter
	c.Add(v)
	return c.Bytes
}

// Add counts all that v refers to.
func (c *Counter) Add(v any) { c.behind(reflect.ValueOf(v)) }

// behind counts what v refers to, without the bytes of v itself.
func (c *Counter) behind(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		c.string(v.String())
	case reflect.Pointer:
		if !v.IsNil() && (c.Shared == nil || !c.Shared(v.Type())) && c.first(v) {
			c.allocated(int(v.Type().Elem().Size()))
			c.behind(v.Elem())
		}
	case reflect.Interface:
		c.behind(v.Elem())
	case reflect.Slice:
		c.allocated(v.Cap() * int(v.Type().Elem().Size()))
		fallthrough
	case reflect.Array:
		if v.Type().Elem().Kind() > reflect.Complex128 { // the kinds up to it are numbers
			for i := range v.Len() {
				c.behind(v.Index(i))
			}
		}
	case reflect.Map:
		if !v.IsNil() && c.first(v) {
			slots := max(8, 2*v.Len()) // a map is half empty after it has grown
			c.allocated(48 + slots*int(1+v.Type().Key().Size()+v.Type().Elem().Size()))
			for key, value := range v.Seq2() {
				c.behind(key)
				c.behind(value)
			}
		}
	case reflect.Struct:
		if path := v.Type().PkgPath(); path != "sync/atomic" && !strings.HasPrefix(path, "google.golang.org/protobuf/") {
			for i := range v.NumField() {
				c.behind(v.Field(i))
			}
		}
	default:
	}
}

func (c *Counter) string(s string) {
	offset := uintptr(unsafe.Pointer(unsafe.StringData(s))) - uintptr(unsafe.Pointer(unsafe.StringData(c.Text)))
	switch {
	case s == "" || offset >= uintptr(len(c.Text)):
		c.allocated(len(s))
	case !c.textSeen:
		c.textSeen = true
		c.allocated(len(c.Text))
	}
}

// allocated counts one allocation. Go rounds it up to a size class, by an eighth at most.
func (c *Counter) allocated(bytes int) { c.Bytes += (bytes + bytes/16 + 7) &^ 7 }

// first reports whether the target of a pointer or map is new, and notes it.
func (c *Counter) first(v reflect.Value) bool {
	if c.seen[v.UnsafePointer()] {
		return false
	}
	if c.seen == nil {
		c.seen = make(map[unsafe.Pointer]bool)
	}
	c.seen[v.UnsafePointer()] = true
	return true
}
