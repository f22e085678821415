package globalindex

import (
	"context"
	"strings"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// ViewsMadeFor returns the server_version_num for which a shard's views of the system catalogs were made (introspect.sql), 0 if that is not known. After
// pg_upgrade it is not that of the server, until Install runs again.
func ViewsMadeFor(ctx context.Context, query inspect.Query) (version int, err error) {
	rows, err := query(ctx, "SELECT pg_catalog.obj_description(pg_catalog.to_regnamespace('"+topology.CatalogSchema+"'), 'pg_namespace')")
	if err != nil {
		return 0, err
	}
	_, number, _ := strings.Cut(rows[0][0], " ")
	return int(parseCount(number)), nil
}
