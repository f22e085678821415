package execute

import (
	"context"
	"encoding/binary"

	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/wire"
)

// refuseNow refuses a write of reference tables with the parameter 'now' for a time: each shard would store its own. The router only sees literals.
func (x *executor) refuseNow(ctx context.Context) (err error) {
	if x.Template.Kind != router.All || x.Bind == nil || len(x.shards.State().Snap.Shards) < 2 {
		return nil
	}
	var types []byte
	for i := range x.Bind.Count() {
		value, isBinary, _, _ := x.Bind.Param(i)
		if isBinary || !sqltext.MovingTime(string(value)) {
			continue
		}
		if types == nil {
			if types, _, err = x.shards.Describe(ctx, x.Shards[0], x.original(), true); err != nil {
				return err
			}
		}
		if 4*i < len(types) && sqltext.MovingValue(binary.BigEndian.Uint32(types[4*i:]), string(value)) {
			return wire.Errorf(wire.CodeFeatureNotSupported,
				"parameter $%d stands for the current time, which differs between the copies of a reference table", i+1).
				WithHint("Write now() into the statement, or pass the time itself.")
		}
	}
	return nil
}
