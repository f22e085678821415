package session

import (
	"slices"
	"strings"
	"unicode/utf8"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Names holds the prepared statements and portals of the client, by the client's names for them.
type Names struct {
	*Conversation

	Prepared map[string]*Prepared // named statements, also those of SQL PREPARE
	Unnamed  *Prepared            // the unnamed statement
	Binding  []string             // named portals whose BindComplete the client has not been sent, oldest first
	Doubted  []Doubt              // statements whose ParseComplete the client has not been sent, oldest first
	Portals  map[string]*Portal   // named portals
	Portal   Portal               // the unnamed portal
	Parses   uint64               // how often the client has parsed the unnamed statement
	Owed     *Prepared            // the statement whose Parse no backend has been sent yet, so that ParseComplete is owed
}

// Prepared is a statement that the client has prepared.
type Prepared struct {
	SQL       string
	Types     []byte // parameter types that the client declared, 4 bytes each
	Described []byte // parameter types as a shard described them, nil before that
	Template  *router.Template
	Literals  []router.Literal   // the literals in sql
	Snap      *topology.Snapshot // the map that template was made with
	Env       *router.Env        // the settings that template was made with
	Statement *backend.Statement // what backends are sent; its Name is "" for the unnamed statement
	Drawn     *Drawn             // the numbers that it draws from sequences, nil for none
	Filled    FilledText         // how sql was made of the client's text, if it was
	Token     uint64             // tells one Parse of the unnamed statement from another
	Made      int64              // when it was prepared, in nanoseconds since 1970
	Command   string             // the text of its SQL PREPARE, "" for the extended protocol

	firstIn, usedIn uint64 // the first and last round, from 1, in which the client used it; 0: never
	bound           bool   // a Bind has named it; only set if there are traces
}

// Doubt is a statement whose Parse has not succeeded yet: it may turn out not to exist.
type Doubt struct {
	Name string
	P    *Prepared
}

// Lookup gives the prepared statement of a name, or PostgreSQL's error that it does not exist.
func (s *Names) Lookup(name string) (*Prepared, error) {
	p := s.Prepared[name]
	if name == "" {
		p = s.Unnamed
	}
	if p == nil {
		if name == "" {
			return nil, wire.Errorf(wire.CodeInvalidStatementName, "unnamed prepared statement does not exist")
		}
		return nil, wire.Errorf(wire.CodeInvalidStatementName, "prepared statement \"%s\" does not exist", name)
	}
	return p, nil
}

// parseSucceeded notes that the oldest statement in doubted exists.
func (s *Names) parseSucceeded() {
	if len(s.Doubted) > 0 {
		s.Doubted = slices.Delete(s.Doubted, 0, 1) // clears the last element, which would keep a closed statement alive
	}
}

// ForgetFailed forgets the statements and portals whose Parse or Bind has failed, or was skipped after an error.
func (s *Names) ForgetFailed() {
	for _, name := range s.Binding {
		delete(s.Portals, name)
	}
	s.Binding = s.Binding[:0]
	for _, d := range s.Doubted {
		if d.Name == "" && s.Unnamed == d.P {
			s.Unnamed = nil
		} else if s.Prepared[d.Name] == d.P {
			delete(s.Prepared, d.Name)
		}
	}
	s.Doubted = slices.Delete(s.Doubted, 0, len(s.Doubted))
}

// TakeParseReply says whether the client gets the ParseComplete for the next Parse of p. It does once, if the Parse was
// owed.
func (s *Names) TakeParseReply(p *Prepared) Reply {
	if s.Owed == p {
		s.Owed = nil
		return parseReply
	}
	return ParseHidden
}

// NoteUse notes that the client uses p in this round.
func (s *Names) NoteUse(p *Prepared) {
	p.usedIn = 1 + s.Round.Load()
	if p.firstIn == 0 {
		p.firstIn = p.usedIn
	}
}

// PortalOf gives the portal of a name. A cursor that was made by SQL DECLARE counts as one, as in PostgreSQL.
func (s *Names) PortalOf(name string) (*Portal, error) {
	at := s.Portals[name]
	if name == "" {
		at = &s.Portal
	} else if shard, ok := s.Tx.Cursors[name]; ok && at == nil { // DECLAREd by SQL
		return &Portal{Kind: OnShard, Shard: shard, Prep: &Prepared{Template: EmptyStatement}}, nil
	}
	if at == nil || at.Kind == noPortal {
		return nil, wire.Errorf(wire.CodeInvalidCursorName, "portal \"%s\" does not exist", name)
	}
	return at, nil
}

// ShardOfCursor gives the shard of a cursor. In SQL that is one made by DECLARE, or a named portal of the extended
// protocol.
func (s *Names) ShardOfCursor(name string) (topology.ShardID, bool) {
	shard, ok := s.Tx.Cursors[name]
	if at := s.Portals[name]; !ok && at != nil && at.Kind == OnShard {
		return at.Shard, true
	}
	return shard, ok
}

// RemovePortal forgets a portal; "" is the unnamed one.
func (s *Names) RemovePortal(name string) {
	if name == "" {
		s.Portal = Portal{}
	} else {
		delete(s.Portals, name)
	}
}

// ForgetPortals forgets all portals, as the end of a transaction closes them.
func (s *Names) ForgetPortals() {
	s.Portal = Portal{}
	clear(s.Portals)
}

// clientNames replaces, in a message of PostgreSQL, the names by which backends know prepared statements by those of
// the client.
func (s *Names) clientNames(message string) string {
	for name, p := range s.Prepared {
		if p.Statement.Name != "" {
			message = strings.ReplaceAll(message, "\""+p.Statement.Name+"\"", "\""+name+"\"")
		}
	}
	return message
}

// DrawnOf gives the numbers that the statement of a Bind message draws from sequences, nil for none. bind is the
// message without its head.
func (s *Names) DrawnOf(bind []byte) *Drawn {
	_, rest, err := wire.String(bind)
	if err != nil {
		return nil
	}
	name, _, err := wire.String(rest)
	if err != nil {
		return nil
	}
	p := s.Prepared[name]
	if name == "" {
		p = s.Unnamed
	}
	if p == nil {
		return nil
	}
	return p.Drawn
}

// Portal is a prepared statement with its parameters.
type Portal struct {
	Kind  PortalKind
	Prep  *Prepared
	Shard topology.ShardID // onShard: where it exists
	Bound *BoundPortal     // OnShards: its parameters and shards
	Keys  router.Keys      // OnShards, or if it writes: the shard keys that it concerns

	Merging *Merging  // OnShards: the merge that gives its rows, once it has begun; else nil
	Left    *Leftover // OnShards: what the client can still take, once it has run to its end; else nil

	Sequence int    // Transaction.Sequence when it was made
	Head     []byte // the RowDescription for the client, if the shard's portal is that of a final step; else nil
}

// rename finds the shard of a portal in a new map, where it may have another number. If the shard has gone, the portal
// is gone with its transaction.
func (p *Portal) rename(old, now *topology.Snapshot) {
	if p.Kind != OnShard {
		return
	}
	id, ok := now.ShardByName(old.Shards[p.Shard].Name)
	if !ok {
		*p = Portal{}
		return
	}
	p.Shard = id
}

// PortalKind says where a portal exists.
type PortalKind uint8

const (
	noPortal PortalKind = iota
	OnShard             // exists on a backend
	OnShards            // only in the proxy: Execute binds it on each of its shards
	Ours                // only in the proxy, which runs the statement itself
)

// BoundPortal has the parameters of a statement that goes to several shards.
type BoundPortal struct {
	Message   wire.Bind // a copy: it does not use the client's buffer
	Statement *backend.Statement
	Shards    []topology.ShardID
	Epoch     topology.Epoch // epoch of the map that shards belongs to
	Recalled  bool           // see Statement.Recalled
}

// Within changes a shard's error about the statement into one about the text of PREPARE, which begins with head.
func (p *Prepared) Within(head string, err error) error {
	if e, ok := err.(*ServerError); ok && e.Position > 0 {
		p.Filled.restore((*wire.Error)(e))
		e.Position += utf8.RuneCountInString(head)
	}
	return err
}

// Leftover is what the client has not taken yet of an answer that several shards have given whole.
type Leftover struct {
	Rows []byte // DataRow messages
	Tag  string // command tag; "": the portal cannot run again
}

// EmptyStatement is the plan of a text without a statement.
var EmptyStatement = &router.Template{Kind: router.Any}
