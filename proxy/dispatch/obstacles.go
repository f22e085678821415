package dispatch

import (
	"shardproxy/shard/globalindex"
	"shardproxy/wire"
)

// refuseObstacles refuses a change of the schema after which a foreign key that leads to a table of keys would not work.
func (s *definer) refuseObstacles() error {
	if !s.Tx.Own.Schema.HasKeys() {
		return nil
	}
	rows, err := s.Answers.Run(s.Control.FirstBegun(), globalindex.Obstacle)
	if err != nil || len(rows) == 0 {
		return err
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "%s", rows[0][0]).WithHint("%s", rows[0][1])
}
