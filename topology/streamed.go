package topology

import "slices"

// OwnSchemas returns the schemas on the shards that belong to shardproxy. Streams of changes leave their tables out.
func OwnSchemas() []string { return []string{"shardproxy", IndexSchema, PlaceSchema, CatalogSchema} }

// IsOwnSchema reports whether a schema is one of OwnSchemas.
func IsOwnSchema(name string) bool { return slices.Contains(OwnSchemas(), name) }

// Recast returns the application's tables in before that are gone in s, or whose FirstOnly has changed.
func (s *Schema) Recast(before *Schema) (list []*Table) {
	for name, was := range before.Tables {
		if now := s.Tables[name]; was.Placed() && !IsOwnSchema(name.Schema) && (now == nil || now.FirstOnly() != was.FirstOnly()) {
			list = append(list, was)
		}
	}
	return list
}
