package session

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
	"shardproxy/wire/wal"
)

// Streams answers the SQL functions for merged streams. Package changes has the methods, and their contracts.
type Streams interface {
	CreateSlot(ctx context.Context, user *cluster.User, name, plugin string, failover bool) (wal.LSN, error)
	DropSlot(ctx context.Context, user *cluster.User, name string) (dropped []string, err error)
	Positions(ctx context.Context, current bool) (string, error)
}

// clientParams are the parameters of the client's statement, for a query of a Draw. The zero value has none.
type clientParams struct {
	types []byte // 4 bytes each
	bind  *wire.Bind
}

// askStreams runs a call of Streams, which a cancel of the client ends.
func (s *sequences) askStreams(ctx context.Context, call func(context.Context) error) error {
	if err := s.branches.ReceiveAll(); err != nil {
		return err
	}
	ctx, end := s.client.UntilCanceled(ctx)
	defer end()
	err := call(ctx)
	if err != nil && context.Cause(ctx) == backend.ErrCanceled {
		return backend.ErrCanceled
	}
	return err
}

// positions returns the value of a router.DrawPositions.
func (s *sequences) positions(ctx context.Context, current bool) (text string, err error) {
	err = s.askStreams(ctx, func(ctx context.Context) error {
		text, err = s.sessions.Streams.Positions(ctx, current)
		return err
	})
	return text, err
}

// changeSlots returns the value of a router.DrawCreateSlot or DrawDropSlot.
func (s *sequences) changeSlots(ctx context.Context, d router.Draw, params clientParams) (string, error) {
	calls, err := s.slotArguments(ctx, d.Sequence, params)
	if err != nil {
		return "", err
	}
	s.round.Bar() // no rollback undoes the calls
	results := make([]map[string]string, len(calls))
	var dropped []string // if shards share a server, pg_replication_slots lists several slots of one stream
	for i, args := range calls {
		if results[i] = map[string]string{}; slices.Contains(args, nil) {
			continue
		}
		name, _ := args[0].(string)
		results[i]["slot_name"] = name
		switch {
		case d.Verb == router.DrawCreateSlot:
			results[i]["lsn"], err = s.createSlot(ctx, name, args)
		case !slices.Contains(dropped, name):
			err = s.askStreams(ctx, func(ctx context.Context) error {
				names, err := s.sessions.Streams.DropSlot(ctx, s.client.User, name)
				dropped = append(dropped, names...)
				return err
			})
		}
		if err != nil {
			return "", err
		}
	}
	text, err := json.Marshal(results)
	return string(text), err
}

// createSlot takes the arguments of pg_create_logical_replication_slot, and returns the position of the slot.
func (s *sequences) createSlot(ctx context.Context, name string, args []any) (string, error) {
	plugin, _ := args[1].(string)
	temporary, failover := args[2] == true, args[4] == true
	if temporary {
		return "", wire.Errorf(wire.CodeFeatureNotSupported, "a function cannot create a temporary replication slot").
			WithHint("Send CREATE_REPLICATION_SLOT … TEMPORARY on the replication connection that reads the slot.")
	}
	for _, b := range slices.Clone(s.branches.All) { // the slot would wait for this transaction
		if xid, err := s.valueOn(ctx, b.Shard, "pg_catalog.pg_current_xact_id_if_assigned()"); err != nil {
			return "", err
		} else if xid != sequence.Null {
			return "", wire.Errorf(wire.CodeActiveTransaction, "cannot create logical replication slot in transaction that has performed writes")
		}
	}
	var at wal.LSN
	err := s.askStreams(ctx, func(ctx context.Context) (err error) {
		at, err = s.sessions.Streams.CreateSlot(ctx, s.client.User, name, plugin, failover)
		return err
	})
	return at.String(), err
}

// slotArguments has the first shard compute the arguments of each call.
// Streams checks the rights of the login user, so only those of another role are checked here.
func (s *sequences) slotArguments(ctx context.Context, query string, params clientParams) (calls [][]any, err error) {
	bind := lane.BindNothing
	if params.bind != nil {
		results, _ := params.bind.ResultFormats()
		bind = slices.Concat(params.bind.Rest[:len(params.bind.Rest)-len(results)], []byte{0, 0})
	} else if strings.Contains(query, "$1") {
		return nil, wire.Errorf(wire.CodeFeatureNotSupported, "EXECUTE cannot pass parameters to a function for replication slots").
			WithHint("Send the SELECT itself.")
	}
	if err := s.branches.ReceiveAll(); err != nil {
		return nil, err
	}
	const allowed = "SELECT CURRENT_USER = SESSION_USER OR rolsuper OR rolreplication FROM pg_catalog.pg_roles WHERE rolname = CURRENT_USER"
	err = s.branches.OnPrimary(ctx, topology.FirstShard, func(b *branch.Branch, receive func() error) error {
		b.Ask(&backend.Statement{SQL: "SELECT *, (" + allowed + ") FROM (" + query + ") AS calls", Types: params.types}, bind)
		err := receive()
		calls = make([][]any, len(b.Rows))
		for i := 0; i < len(calls) && err == nil; i++ {
			if err = json.Unmarshal([]byte(b.Rows[i][0]), &calls[i]); b.Rows[i][1] != "t" {
				err = wire.Errorf(wire.CodeInsufficientPrivilege, "permission denied to use replication slots")
			}
		}
		return err
	})
	return calls, err
}
