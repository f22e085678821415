package topology

import "strings"

// The function of a trigger may have statements for rows of other shards, or for reference tables. The shard that fires the trigger cannot run these.
// So package router writes another body for the function, and the shards have that one: it reports such statements to the proxy, as deferred statements.
// The body that the user has written follows as a comment. Clients see only the user's body.

// DeferredPrefix is the beginning of the name under which a shard reports a deferred statement. ROW or STATEMENT follows: for which of them the trigger fires.
const DeferredPrefix = "shardproxy:run:"

const deferredSeparator = "\n-- shardproxy runs some of these statements on other shards. This was written:\n"

// WithDeferred returns the body that the shards store: the statements to run, and behind them the user's body as a comment.
func WithDeferred(written, run string) string {
	return run + deferredSeparator + "--" + strings.ReplaceAll(written, "\n", "\n--") + "\n"
}

// WithoutDeferred returns the user's body, given the one that the shards store.
func WithoutDeferred(body string) string {
	_, written, ok := strings.Cut(body, deferredSeparator)
	if !ok {
		return body
	}
	return strings.ReplaceAll(strings.TrimSuffix(strings.TrimPrefix(written, "--"), "\n"), "\n--", "\n")
}

// CutBody cuts the result of pg_get_functiondef in three: the text before the body, the body, and the text after it.
func CutBody(definition string) (head, body, tail string, ok bool) {
	const open = "\nAS $function"
	at := strings.Index(definition, open)
	if at < 0 {
		return "", "", "", false
	}
	quote := at + len("\nAS ")
	end := quote + 1 + strings.IndexByte(definition[quote+1:], '$') + 1
	last := strings.LastIndex(definition, definition[quote:end])
	return definition[:end], definition[end:last], definition[last:], last >= end
}

// TakeDeferred sets Sending and Definition of a routine whose Definition was read from a shard.
func (r *Routine) TakeDeferred() {
	if head, body, tail, ok := CutBody(r.Definition); ok && strings.Contains(body, deferredSeparator) {
		r.Sending, r.Definition = r.Definition, head+WithoutDeferred(body)+tail
	}
}

// Routine returns the trigger function with this name. It returns nil if the function is built in or belongs to an extension.
func (s *Schema) Routine(of TableName) *Routine {
	list := s.Functions[of.Name].Routines
	for i := range list {
		if list[i].Schema == of.Schema && strings.Contains(list[i].Definition, "\n RETURNS trigger\n") {
			return &list[i]
		}
	}
	return nil
}
