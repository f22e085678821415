package fanout

import (
	"context"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/parameters"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Sender sends shards their parts of a statement, and takes the answers.
type Sender struct {
	cluster  *cluster.Cluster
	out      *output.Output
	client   *clients.Client
	round    *attempt.Round
	stmt     *attempt.Statement
	params   *parameters.Parameters
	branches *branch.Set
	tx       *branch.Transaction

	merges  int            // how many statements were merged: each one's portals get a new name
	scratch router.Scratch // of queueText
}

// New returns the Sender of a session.
func New(client *clients.Client, round *attempt.Round, stmt *attempt.Statement, params *parameters.Parameters, branches *branch.Set) *Sender {
	return &Sender{cluster: client.Cluster, out: &client.Out, client: client, round: round, stmt: stmt, params: params, branches: branches, tx: branches.Tx}
}

// Queue adds a part to the output for its shard: see dispatch.
func (s *Sender) Queue(b *branch.Branch, p execute.Fragment, first, rows bool) {
	b.KeepTag, b.Restore = true, p.Restore
	switch {
	case p.Bind != nil:
		b.SendParse(p.Prepared, lane.ParseHidden)
		answer := lane.ExecuteHidden
		if rows {
			answer = lane.ExecuteTag
		}
		b.RunHeaded(p.Prepared.Name, p.Bind, answer, p.Heads && first && rows)
		if p.Effect == execute.Writes && !s.stmt.Extended {
			b.DelayHead()
		}
	case !rows:
		b.Query(p.SQL, lane.QueryTag)
	case first && b.Begun: // the caller may send more behind it
		s.queueText(b, p.Template, p.SQL)
	case first:
		b.Query(p.SQL, lane.QueryReply)
	default:
		b.Query(p.SQL, lane.QueryRows)
	}
}

// ShardsOf returns the shard of each fragment.
func ShardsOf(parts []execute.Fragment) []topology.ShardID {
	shards := make([]topology.ShardID, len(parts))
	for i := range parts {
		shards[i] = parts[i].Shard
	}
	return shards
}

// Scatter sends all parts before it reads the first answer. The client gets the rows in the order of the parts, and
// none after an error. first says that the client still needs the RowDescription.
func (s *Sender) Scatter(ctx context.Context, parts []execute.Fragment, write, first bool) (string, error) {
	branches := make([]*branch.Branch, 0, len(parts))
	for i, p := range parts {
		s.PushBeforeWait(branches, p.Shard)
		b, err := s.load(ctx, p, write, first && i == 0, true)
		if err != nil {
			return "", s.Abandon(branches, err)
		}
		branches = append(branches, b)
	}
	s.branches.PushAll(branches)
	return s.Gather(branches)
}

// PushBeforeWait sends the queries of branches if the session may have to wait for a backend of the next shard: a cancel meanwhile must find them running.
func (s *Sender) PushBeforeWait(branches []*branch.Branch, next topology.ShardID) {
	if len(branches) > 0 && s.branches.On(next) == nil {
		s.branches.PushAll(branches)
	}
}

// Gather reads the answers of the branches, one branch after another, and adds up their command tags.
func (s *Sender) Gather(branches []*branch.Branch) (string, error) {
	var sum TagSum
	for i, b := range branches {
		err := b.Receive()
		b.KeepTag, b.Restore = false, nil
		if err != nil {
			return "", s.Abandon(branches[i+1:], err)
		}
		sum.Add(b.Tag)
	}
	return sum.String(), nil
}

// OnAll runs a write on every shard, and gives an error unless all have the same command tag. It waits for the first
// shard before it sends the others their part: the locks there put concurrent writers of a reference table in the same
// order on all shards. While the others work, it calls meanwhile, if that is not nil. head is as for ErrorsFirst.
func (s *Sender) OnAll(ctx context.Context, parts []execute.Fragment, head []byte, meanwhile func(context.Context) error) (string, error) {
	first, err := s.dispatch(ctx, parts[0], true, !s.stmt.Extended, true)
	if err == nil && head != nil {
		err = s.openAnswer([]*branch.Branch{first}, head)
	}
	if err != nil {
		return "", err
	}
	want, err := s.Gather([]*branch.Branch{first})
	if err == nil && len(parts) > 1 {
		err = s.branches.Schema.RefreshJournal(ctx)
	}
	if err != nil {
		return "", err
	}
	var branches []*branch.Branch
	for _, p := range parts[1:] {
		b, err := s.dispatch(ctx, p, true, false, false)
		if err != nil {
			return "", s.Abandon(branches, err)
		}
		branches = append(branches, b)
	}
	tag := first.Tag
	if meanwhile != nil {
		if err := meanwhile(ctx); err != nil {
			return "", s.Abandon(branches, err)
		}
	}
	return want, s.checkAgreement(first, tag, branches)
}

// EndOwn ends a statement that the proxy has sent to its branches by the extended protocol. err is the statement's error, or
// nil. If the client used the simple protocol, EndOwn sends Sync to the branches, or gives the statement up after an error. If
// the client used the extended protocol, its own Sync ends the statement, and EndOwn only returns err.
func (s *Sender) EndOwn(ctx context.Context, err error) error {
	switch {
	case s.stmt.Extended:
		return err
	case err != nil:
		return s.GiveUp(ctx, err, false)
	default:
		return s.SyncOpen()
	}
}

// SyncOpen sends Sync to the branches after a statement of the simple protocol, and reads their answers. In the extended protocol it does nothing: the
// client sends Sync.
func (s *Sender) SyncOpen() error {
	if s.stmt.Extended {
		return nil
	}
	var open []*branch.Branch
	for _, b := range s.branches.All {
		if b.Restore = nil; !b.Synced || b.Pending() {
			open = append(open, b)
		}
	}
	if open == nil {
		return nil
	}
	return s.branches.SyncAll(open)
}

// Rehearse runs parts only to see whether they fail, and takes back what they have done.
func (s *Sender) Rehearse(ctx context.Context, parts []execute.Fragment) error {
	if len(parts) == 0 {
		return nil
	}
	_, err := s.tx.Savepointed(true, func() (_ string, err error) {
		for i := 0; i < len(parts) && err == nil; i++ {
			err = s.RunHidden(ctx, parts[i])
		}
		return "", err
	})
	if attempt.IsUndone(err) { // the statement itself will meet the same, and then run again
		return nil
	}
	return err
}

// RunHidden runs a write on one shard. The client gets no rows.
func (s *Sender) RunHidden(ctx context.Context, p execute.Fragment) error {
	b, err := s.dispatch(ctx, p, true, false, false)
	if err == nil {
		_, err = s.Gather([]*branch.Branch{b})
	}
	return s.EndOwn(ctx, err)
}

// Complete ends the answer to a statement, unless it has failed or has no tag.
func (s *Sender) Complete(tag string, err error) error {
	if err == nil && tag != "" {
		s.out.Complete(tag)
	}
	return err
}

// SendColumn answers a statement with rows of one column that the proxy makes itself. In the extended protocol, Describe has sent the RowDescription.
func (s *Sender) SendColumn(column wire.Field, tag string, values ...string) {
	out := s.out.Append()
	if !s.stmt.Extended {
		out = wire.AppendRowDescription(out, []wire.Field{column})
	}
	for _, value := range values {
		out = wire.AppendDataRow(out, value)
	}
	s.out.SetAppended(out)
	s.out.Complete(tag)
}

// dispatch sends a part to its shard without waiting for the answer. rows says that the client gets the rows, first
// that it gets the RowDescription. The command tag is kept in lane.Lane.Tag.
func (s *Sender) dispatch(ctx context.Context, p execute.Fragment, write, first, rows bool) (*branch.Branch, error) {
	b, err := s.load(ctx, p, write, first, rows)
	if err != nil {
		return nil, err
	}
	return b, b.Push()
}

// load is dispatch without sending.
func (s *Sender) load(ctx context.Context, p execute.Fragment, write, first, rows bool) (*branch.Branch, error) {
	b, err := s.branches.Use(ctx, p.Shard)
	if err != nil {
		return nil, err
	}
	if write {
		b.Writes(s.stmt.Args.Keys)
	}
	s.Queue(b, p, first, rows)
	return b, nil
}

// checkAgreement reads the answers of the branches, and gives an error unless their command tags are the tag of the first
// shard.
func (s *Sender) checkAgreement(first *branch.Branch, want string, branches []*branch.Branch) error {
	for i, b := range branches {
		if err := b.Receive(); err != nil {
			return s.Abandon(branches[i+1:], s.OnShard(b.Shard, err))
		}
		b.KeepTag, b.Restore = false, nil
		if b.Tag != want {
			return s.Abandon(branches[i+1:], wire.Errorf("XX001", "shards differ: %q on %s, %q on %s",
				want, s.client.ShardName(first.Shard), b.Tag, s.client.ShardName(b.Shard)).
				WithHint("Nothing was changed. Compare the table on both shards."))
		}
	}
	return nil
}
