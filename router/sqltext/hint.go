package sqltext

import (
	"strings"

	"shardproxy/topology"
)

// Hint is a comment that says where a statement runs:
//
//	/* shardproxy: key=42 */        the shard of this key: an integer, a uuid, or else text
//	/* shardproxy: key='42' */      the shard of this text, '' standing for one quote
//	/* shardproxy: shard=s1 */      this shard
//	/* shardproxy: read=replica */  a node by this value of shardproxy.read, on the shards that it belongs to
//
// The first such comment of a statement counts, wherever it stands.
type Hint struct {
	Present bool
	Key     string // without its quotes
	Quoted  bool   // the key stood in quotes: it is text
	Shard   string
	Read    topology.ReadMode
	// Present with none of them: the hint could not be read.
}

const hintPrefix = "shardproxy:"

// noteHint remembers where the first hint comment is: sql[start:end] is the inside of a comment.
func (lx *Lexer) noteHint(start, end int) {
	inside := lx.SQL[start:end]
	trimmed := strings.TrimLeft(inside, " \t\r\n")
	if lx.hint.End == 0 && strings.HasPrefix(trimmed, hintPrefix) {
		lx.hint = Span{Start: end - len(trimmed) + len(hintPrefix), End: end}
	}
}

// FindHint is the hint of a statement that is not normalised.
func FindHint(sql string, stdStrings bool) Hint {
	if !strings.Contains(sql, hintPrefix) {
		return Hint{}
	}
	lx := Lexer{SQL: sql, StdStrings: stdStrings}
	for lx.Next() != TokEnd {
	}
	return lx.readHint()
}

// readHint reads the hint that was noted.
func (lx *Lexer) readHint() Hint {
	if lx.hint.End == 0 {
		return Hint{}
	}
	h := Hint{Present: true}
	name, value, _ := strings.Cut(lx.SQL[lx.hint.Start:lx.hint.End], "=")
	value = strings.Trim(value, " \t\r\n")
	switch strings.Trim(name, " \t\r\n") {
	case "key":
		h.Key, h.Quoted = value, false
		if len(value) >= 2 && value[0] == '\'' && value[len(value)-1] == '\'' {
			h.Quoted = true
			h.Key = value[1 : len(value)-1]
			if strings.IndexByte(h.Key, '\'') >= 0 {
				h.Key = strings.ReplaceAll(h.Key, "''", "'")
			}
		}
	case "shard":
		h.Shard = value
	case "read":
		h.Read, _ = topology.ParseReadMode(value)
	}
	return h
}

// Readable reports whether the hint names a key or a shard. The empty text is no key.
func (h Hint) Readable() bool { return h.Key != "" || h.Shard != "" }
