package backend

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"shardproxy/wire"
)

// refusals lists the users whose login a node refuses, by their password or its pg_hba.conf, with the node's message.
type refusals struct {
	mu sync.Mutex // guards by
	by map[string]string
}

// note takes the result of a login, and returns the text to be logged if the refusal is new.
func (r *refusals) note(user string, err error) (news string) {
	refused := wire.RefusedLogin(err)
	if err != nil && refused == nil {
		return "" // the login failed before the node could judge the user
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if refused == nil {
		delete(r.by, user)
		return ""
	}
	text := fmt.Sprintf("refuses user %s: %s (%s)", user, refused.Message, refused.Code)
	if r.by[user] == text {
		return ""
	}
	if r.by == nil {
		r.by = make(map[string]string)
	}
	r.by[user] = text
	return text
}

func (r *refusals) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.by)
}

// String returns the refusal of one user and the number of others, "" where there is none.
func (r *refusals) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.by) == 0 {
		return ""
	}
	text := r.by[slices.Min(slices.Collect(maps.Keys(r.by)))]
	if others := len(r.by) - 1; others > 0 {
		text += fmt.Sprintf(", and %d more", others)
	}
	return text
}

// login notes the result of a session's login to a node. w may be nil.
func (w *Watch) login(key Key, shard string, err error) {
	if w == nil || errors.Is(err, ErrCanceled) {
		return
	}
	s := w.known(shard)
	if s == nil {
		return
	}
	s.mu.Lock()
	nodes := s.nodes
	s.mu.Unlock()
	for _, n := range nodes {
		if n.Address() == key.Address && n.Database == key.Database {
			s.logRefusal(n, n.refusals.note(key.User, err))
		}
	}
}

func (s *Shard) logRefusal(n *Node, news string) {
	if news != "" {
		s.watch.cfg.Log.Error("a node "+news, "shard", s.Name, "node", n.Node)
	}
}
