package session

import (
	"context"
	"encoding/json"
	"regexp"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/topology"
)

// Reads are spread over the copies of a reference table, but each copy has all rows. Other figures, such as the time of the last VACUUM, have no sum.
var (
	readFigure = regexp.MustCompile(`_(scan|read|fetch|hit)$`)
	rowFigure  = regexp.MustCompile(`^(n_|size$|reltuples$|relpages$)`)
)

// totals runs the query of a router.DrawTotals on all shards. It returns a JSON object with the sums of the figures, by the names of the relations.
func (s *runner) totals(ctx context.Context, query string) (string, error) {
	if err := s.branches.ReceiveAll(); err != nil {
		return "", err
	}
	sums := map[string]map[string]float64{}
	for _, shard := range slices.Clone(s.branches.Map.EveryShard()) {
		err := s.branches.OnPrimary(ctx, shard, func(b *branch.Branch, receive func() error) error {
			b.Ask(&backend.Statement{SQL: query}, lane.BindNothing)
			if err := receive(); err != nil {
				return err
			}
			return addFigures(sums, b.Rows, s.stmt.Snap.Schema)
		})
		if err != nil {
			return "", err
		}
	}
	text, err := json.Marshal(sums)
	return string(text), err
}

// addFigures adds the rows of one shard to sums. A negative figure says that the shard does not know it.
func addFigures(sums map[string]map[string]float64, rows [][]string, schema *topology.Schema) error {
	for _, row := range rows {
		var figures map[string]any
		if err := json.Unmarshal([]byte(row[3]), &figures); err != nil {
			return err
		}
		table := schema.Tables[topology.TableName{Schema: row[1], Name: row[2]}]
		if sums[row[0]] == nil {
			sums[row[0]] = map[string]float64{}
		}
		for name, figure := range figures {
			if n, ok := figure.(float64); ok && n >= 0 && table != nil &&
				(readFigure.MatchString(name) || rowFigure.MatchString(name) && !table.Kind.Replicated()) {
				sums[row[0]][name] += n
			}
		}
	}
	return nil
}
