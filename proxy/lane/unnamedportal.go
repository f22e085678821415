package lane

import (
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/wire"
)

// A simple Query ends the unnamed portal of a backend, and the proxy sends such queries of its own. So the client's unnamed portal gets a name on its
// backend, unless it runs to its end at once. The proxy itself answers for a portal that has done so and is lost.

const standInPortal = backend.StatementPrefix + "unnamed"

// unnamedPortal says what has become of the client's unnamed portal on a backend. Only a Bind leads away from portalRenamed and portalLost.
type unnamedPortal uint8

const (
	portalAsBound unnamedPortal = iota
	portalRenamed               // to standInPortal
	portalLost                  // by a simple Query
)

// PortalName returns the backend's name of a portal of the client.
func (l *Lane) PortalName(name string) string {
	if name == "" && l.unnamed == portalRenamed {
		return standInPortal
	}
	return name
}

// NameNewPortal is PortalName for a Bind. It closes what that Bind does not replace. lasts says that other statements may run before the portal's end.
func (l *Lane) NameNewPortal(name string, lasts bool) string {
	if name != "" {
		return name
	}
	if l.strayPortal = false; lasts || l.unnamed == portalRenamed {
		l.CloseOwn(standInPortal)
	}
	if l.unnamed = portalAsBound; lasts {
		l.CloseOwn("")
		l.unnamed = portalRenamed
	}
	return l.PortalName(name)
}

// RewordPortal takes standInPortal out of an error, and reports whether it was there.
func RewordPortal(e *wire.Error) bool {
	message, where := e.Message, e.Where
	e.Message, e.Where = strings.ReplaceAll(message, standInPortal, ""), strings.ReplaceAll(where, `portal "`+standInPortal+`"`, "unnamed portal")
	return e.Message != message || e.Where != where
}

// LostUnnamed reports whether a simple Query has ended the client's unnamed portal.
func (l *Lane) LostUnnamed() bool { return l.unnamed == portalLost }

// CloseUnnamed closes the client's unnamed portal. That costs no round trip: after a Sync, Close leaves with the next message.
func (l *Lane) CloseUnnamed() {
	if !l.Synced {
		l.CloseOwn(l.PortalName(""))
	} else if l.Begun {
		l.strayPortal = true
	}
}

// EndUnnamed is for a simple Query of the client, which ends the unnamed portal also if that has got a name.
func (l *Lane) EndUnnamed() { l.strayPortal = l.strayPortal || l.unnamed == portalRenamed }

// beforeQuery is called before a simple Query.
func (l *Lane) beforeQuery() {
	if l.unnamed == portalRenamed {
		l.closeStray()
	} else {
		l.unnamed = portalLost
	}
}

// closeStray closes the unnamed portal if the client has replaced it on another shard.
func (l *Lane) closeStray() {
	if l.strayPortal {
		l.strayPortal = false
		l.CloseOwn(l.PortalName(""))
	}
}
