package backend

import "container/list"

// held is the set of statements that a backend has. The least recently used one is closed first. It has only their
// names, so that a backend keeps no text alive.
type held struct {
	order   list.List // of names, newest in front
	of      map[string]*list.Element
	spoiled map[string]struct{} // statements of the set that must be closed before they are prepared again
}

// Has reports whether the backend holds a usable s, and makes s the most recently used statement.
func (c *Conn) Has(s *Statement) bool {
	e, ok := c.held.of[s.Name]
	if ok {
		c.held.order.MoveToFront(e)
		if len(c.held.spoiled) > 0 {
			_, spoiled := c.held.spoiled[s.Name]
			return !spoiled
		}
	}
	return ok
}

// Spoil notes that the backend must close s and prepare it again before it uses s. It reports whether the backend
// held s.
func (c *Conn) Spoil(s *Statement) bool {
	if !c.Has(s) {
		return false
	}
	if c.held.spoiled == nil {
		c.held.spoiled = make(map[string]struct{})
	}
	c.held.spoiled[s.Name] = struct{}{}
	return true
}

// Hold notes that s is about to be prepared on the backend. It returns the name of the statement that must be closed
// first, or "".
func (c *Conn) Hold(s *Statement) (evicted string) {
	if _, spoiled := c.held.spoiled[s.Name]; spoiled {
		delete(c.held.spoiled, s.Name)
		return s.Name
	}
	if c.held.of == nil {
		c.held.of = make(map[string]*list.Element)
	}
	if c.held.order.Len() >= c.pool.limits.Load().Statements && c.held.order.Len() > 0 {
		evicted = c.held.order.Back().Value.(string)
		c.held.forget(evicted)
	}
	c.held.of[s.Name] = c.held.order.PushFront(s.Name)
	return evicted
}

// Holds returns how many statements the backend holds.
func (c *Conn) Holds() int { return c.held.order.Len() }

// Forget notes that the backend does not hold s, because its Parse failed.
func (c *Conn) Forget(s *Statement) { c.held.forget(s.Name) }

func (h *held) forget(name string) {
	if e, ok := h.of[name]; ok {
		h.order.Remove(e)
		delete(h.of, name)
		delete(h.spoiled, name)
	}
}

// Restore notes that the backend still holds a statement, because the Close that was sent for it was skipped.
func (c *Conn) Restore(name string) {
	if _, ok := c.held.of[name]; !ok {
		c.held.of[name] = c.held.order.PushBack(name)
	}
}

// ForgetAll notes that the backend holds no statement any more, after DISCARD ALL or DEALLOCATE ALL.
func (c *Conn) ForgetAll() {
	c.held.order.Init()
	clear(c.held.of)
	clear(c.held.spoiled)
}
