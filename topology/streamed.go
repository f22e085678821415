package topology

// IsOwnSchema reports whether a schema on the shards belongs to shardproxy. Streams of changes leave its tables out.
func IsOwnSchema(name string) bool {
	return name == "shardproxy" || name == IndexSchema || name == PlaceSchema || name == CatalogSchema
}

// FirstOnly reports whether the first shard has all rows of the table. Then only the changes of that shard count in streams.
func (t *Table) FirstOnly() bool { return t.Kind == Reference || t.Kind == Single }

// Recast returns the tables of users in before that s does not have any more, or with another FirstOnly.
func (s *Schema) Recast(before *Schema) (list []*Table) {
	for name, was := range before.Tables {
		if now := s.Tables[name]; was.Placed() && !IsOwnSchema(name.Schema) && (now == nil || now.FirstOnly() != was.FirstOnly()) {
			list = append(list, was)
		}
	}
	return list
}
