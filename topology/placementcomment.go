package topology

import (
	"slices"
	"strings"
)

// A table may have another placement than the rules for shard keys say, for example after its shard key was renamed.
// Then the table has a placement comment, which overrides the rules. It is the COMMENT on a trigger that each fenced table has: see package fence.
// So it is part of the shards' schema: every proxy sees it as soon as the change is committed, and a rollback removes it.

const (
	keyCommentPrefix    = "shardproxy: its shard key is "
	chosenCommentPrefix = "shardproxy: the schema suggests its shard key, "
	referenceComment    = "shardproxy: every shard has its rows"
)

// ParentComment is the placement comment of a child table whose parent a user has chosen. It places no rows: ColocationComment does.
const ParentComment = "shardproxy: a user has chosen its parent"

// PlacementCommentOf returns the placement comment for a table that is sharded by the column key.
// If key is "", the placement comment is that of a reference table.
func PlacementCommentOf(key string) string {
	if key == "" {
		return referenceComment
	}
	return keyCommentPrefix + key
}

// ChosenComment is PlacementCommentOf for a placement that a Chooser has found.
// It may be replaced by a better one, so a reference table has no such placement comment.
func ChosenComment(key string) string {
	if key == "" {
		return ""
	}
	return chosenCommentPrefix + key
}

// Chosen reports whether a Chooser has found the shard key of t, and no user has confirmed it.
func (t *Table) Chosen() bool { return strings.HasPrefix(t.PlacementComment, chosenCommentPrefix) }

// place is KeyRules.Place for an existing table, whose placement comment overrides the rules.
func (t *Table) place(rules KeyRules) (kind TableKind, key int, keyType KeyType, err error) {
	if t.Schema == IndexSchema && t.Entries == LocalKeysComment {
		return Local, -1, KeyNone, nil
	}
	for _, prefix := range []string{keyCommentPrefix, chosenCommentPrefix} {
		if column, ok := strings.CutPrefix(t.PlacementComment, prefix); ok {
			return placeBy(t.TableName, t.Columns, column)
		}
	}
	if t.PlacementComment == referenceComment {
		return Reference, -1, KeyNone, nil
	}
	return rules.Place(t.TableName, t.Columns)
}

// Fallback finds another shard key if the column that the rules name is unfit, because of its type, or because a foreign key resets it.
// It returns the column that the rules name next, "" if there is none. The table then needs a placement comment.
// ok is false if the shard key is fit, if the table can have no such comment, or if the rules leave no choice.
func (s *Schema) Fallback(name TableName, columns []Column, reset []string) (key string, ok bool) {
	fit := slices.DeleteFunc(slices.Clone(columns), func(c Column) bool {
		_, err := c.keyType()
		return err != nil || slices.Contains(reset, c.Name)
	})
	column, sharded := s.Rules.keyOf(name, columns)
	if !sharded || !s.MayChoose(name) || columnIndex(fit, column) >= 0 {
		return "", false
	}
	key, _ = s.Rules.keyOf(name, fit)
	return key, true
}

// MayChoose reports whether the proxy may choose the placement of a table, and store it in a placement comment.
// It may not if a rule names the table, if all tables need a rule, or if there are no fences yet to store the comment.
func (s *Schema) MayChoose(name TableName) bool {
	return !s.Levels.Adopting && !s.Rules.RefuseUnlisted && !s.Rules.Names(name)
}

// lacksKey reports whether t has the placement comment of a reference table only because the column that the rules name is unfit as a shard key.
func (s *Schema) lacksKey(t *Table) bool {
	var reset []string
	for _, f := range t.ForeignKeys {
		if f.Resets {
			reset = append(reset, f.Columns...)
		}
	}
	_, ok := s.Fallback(t.TableName, t.Columns, reset)
	return ok && t.PlacementComment == referenceComment
}

// SessionKey returns the column that identifies a row, if a table looks like a store of web sessions, else "". Name and columns decide, because a dump adds the
// primary key only after the rows.
func SessionKey(name TableName, columns []Column) string {
	expires := func(c Column) bool {
		return strings.Contains(strings.ToLower(c.Name), "expir") || c.Name == "last_activity"
	}
	if !strings.HasSuffix(strings.TrimSuffix(strings.ToLower(name.Name), "s"), "session") || !slices.ContainsFunc(columns, expires) {
		return ""
	}
	if t, err := columns[0].keyType(); err != nil || t != KeyText {
		return ""
	}
	return columns[0].Name
}
