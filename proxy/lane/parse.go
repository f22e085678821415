package lane

import (
	"cmp"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/wire"
)

// SendParse sends Parse unless the lane's backend has the statement already. r says who gets ParseComplete: the client or the proxy.
func (l *Lane) SendParse(st *backend.Statement, r Reply) {
	l.Latest = st
	timed := l.needsTime(st.SQL)
	if timed {
		l.Conn.Spoil(st)
	}
	if st.Name == "" {
		token := st.Token
		if timed {
			token = 0
		}
		if r == ParseHidden && token != 0 && l.Conn.Unnamed == token {
			return
		}
		l.parse(st, TypesFor(st, r), r)
		l.Conn.Unnamed = token
		if r == ParseHidden && st.Description() != nil {
			l.Compare(st, r)
		}
		return
	}
	if l.Conn.Has(st) {
		if r == ParseReply {
			l.Await(LocalParse)
		}
		return
	}
	if !st.Interned() {
		l.parse(st, st.Types, r)
		return
	}
	before, back := l.owner.ReadAsPrepared(st)
	if before != "" {
		l.Execute(before)
	}
	l.parse(st, TypesFor(st, r), r)
	if back != "" {
		l.Execute(back)
	}
	l.Compare(st, r)
}

// PrepareOn makes sure that a backend has a statement, and returns the name by which SQL EXECUTE finds the statement.
func (l *Lane) PrepareOn(st *backend.Statement) (name string, _ error) {
	switch {
	case st.Name == "":
		l.ParseOnce(st.SQL, TypesFor(st, ParseHidden))
	case l.Conn.Has(st) && !l.needsTime(st.SQL):
		l.Latest = st
		return st.Name, nil
	default:
		l.SendParse(st, ParseHidden)
	}
	l.Sync()
	return cmp.Or(st.Name, OnceStatement), l.Receive()
}

// OnceStatement is the name of a prepared statement that serves one EXECUTE.
const OnceStatement = "shardproxy-owned"

// ParseOnce replaces OnceStatement.
func (l *Lane) ParseOnce(sql string, types []byte) {
	l.Close('S', OnceStatement, closePortal)
	text, timed := l.withTime(sql)
	l.send(func(dst []byte) []byte { return wire.AppendParse(dst, OnceStatement, text, types) })
	l.Await(ParseHidden)
	l.last().timed = timed
	l.parsing = append(l.parsing, &backend.Statement{Name: OnceStatement})
}

// ParseUnnamed sends Parse of a text that serves once.
func (l *Lane) ParseUnnamed(sql string, r Reply) {
	l.parse(&backend.Statement{SQL: sql}, nil, r)
	l.Conn.Unnamed = 0
}

// parse sends Parse. Before that it closes the statement that Conn.Hold names: the one used least recently where the
// backend has too many, or an outdated one of the same name.
func (l *Lane) parse(st *backend.Statement, types []byte, r Reply) {
	if st.Name != "" {
		if out := l.Conn.Hold(st); out != "" {
			l.Close('S', out, closeHidden)
			l.closing = append(l.closing, out)
		}
	}
	l.closeStray()
	sql, timed := l.withTime(st.SQL)
	if timed != nil { // the text holds for this execution only
		l.Conn.Spoil(st)
	}
	l.send(func(dst []byte) []byte { return wire.AppendParse(dst, st.Name, sql, types) })
	l.Await(r)
	l.last().timed = timed
	l.parsing = append(l.parsing, st)
}

// forgetParsing follows an error, after the answers up to the next Sync were dropped. A Parse behind that Sync may still succeed.
func (l *Lane) forgetParsing() {
	maySucceed := l.Owes(ParseHidden) || l.Owes(ParseReply) || l.Owes(ParseProbe)
	for _, st := range l.parsing {
		if maySucceed {
			l.Conn.Spoil(st)
		} else {
			l.Conn.Forget(st)
		}
	}
	l.asked = l.asked[:0]
	for _, name := range l.closing { // its Close was ignored: the backend still has the statement
		l.Conn.Restore(name)
		l.Conn.Spoil(&backend.Statement{Name: name}) // it may have been spoiled before
	}
	l.closing = l.closing[:0]
	l.parsing = slices.Delete(l.parsing, 0, len(l.parsing))
}
