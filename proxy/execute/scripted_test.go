package execute

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

var oids = map[string]uint32{"int8": 20, "int4": 23, "text": 25, "float4": 700, "numeric": 1700}

// script is the shards of one block of TestOperators.
type script struct {
	t       *testing.T
	router  *router.Router
	snap    *topology.Snapshot
	rules   [][]string
	entries router.Entries
	trace   []string
}

func (s *script) is(state string) bool {
	return slices.ContainsFunc(s.rules, func(rule []string) bool { return rule[0] == "state" && rule[1] == state })
}

// rule returns what the script says of a text, "" if nothing.
func (s *script) rule(subject, sql string) string {
	for _, rule := range s.rules {
		if len(rule) == 3 && (rule[0] == subject || rule[0] == "all" && subject != "columns") && strings.Contains(sql, rule[1]) {
			return rule[2]
		}
	}
	return ""
}

// scripted implements Shards for one statement. The calls of a nested statement are indented.
type scripted struct {
	*script
	indent string
	args   router.Args
}

// brief shortens the names and casts that the proxy writes.
var brief = strings.NewReplacer("pg_catalog.", "", "shardproxy_", "", "public.", "")

func (s *scripted) note(format string, args ...any) {
	s.trace = append(s.trace, s.indent+brief.Replace(fmt.Sprintf(format, args...)))
}

func (s *scripted) plan(sql string, bind *wire.Bind) (*Statement, error) {
	var scratch router.Scratch
	env := &router.Env{ID: 1, SearchPath: []string{"public"}, StdStrings: true}
	t, err := s.router.Template(s.snap, env, sql, &scratch)
	if err != nil {
		return nil, err
	}
	st := &Statement{Template: t, SQL: sql, Bind: bind, Shards: []topology.ShardID{0, 1, 2}, Plan: router.Run{}}
	s.args = router.Args{SQL: sql, Literals: scratch.Literals, Entries: &s.entries}
	if bind != nil {
		s.args.Params = bind
	}
	refused := t.Refusal.Reason
	switch t.Kind {
	case router.Any:
		st.Shards = st.Shards[:1]
	case router.Keyed, router.Insert:
		st.Shards, refused = t.Route(s.snap, &s.args, nil)
	}
	if refused == nil && (len(st.Shards) > 1 || !t.FitsOneShard(s.snap, &s.entries, false)) {
		st.Plan, refused = s.router.Plan(s.snap, env, t, sql,
			router.Use{Shards: len(st.Shards), Entries: &s.entries, Copied: bind == nil && s.is("within COPY")})
	}
	if refused != nil {
		return nil, refused
	}
	return st, nil
}

func (s *scripted) State() State {
	state := State{
		Snap: s.snap, Args: &s.args, Entries: &s.entries, InTransaction: s.is("in a transaction"), ShardsAtOnce: 64, BindsCuts: s.is("binds cuts"),
		Memory: 1000, Bounds: rowbuf.Bounds{RowsMax: 4, BytesMax: 1000, RowsSpooled: 4, BytesSpooled: 1000},
	}
	if s.is("no limits") {
		state.Bounds.RowsMax, state.Bounds.RowsSpooled = math.MaxInt, math.MaxInt
	}
	if s.is("little memory") {
		state.Memory, state.Bounds.RowsSpooled = 20, math.MaxInt
	}
	if s.is("one shard at once") {
		state.ShardsAtOnce = 1
	}
	return state
}

func (s *scripted) Spool() *rowbuf.Spool {
	return &rowbuf.Spool{PageBytes: s.State().Memory, Blocks: func() {}}
}

func (*scripted) AllowTables(context.Context, []topology.ShardID, error) (string, error) {
	return topology.RowsTablePrefix + "x_", nil
}

func (*scripted) SharesSnapshot() bool                                { return false }
func (*scripted) TableShard(wanted topology.ShardID) topology.ShardID { return wanted }
func (*scripted) AnyShard() topology.ShardID                          { return 0 }
func (*scripted) ISODates() bool                                      { return false }
func (*scripted) Expects([]byte) bool                                 { return true }
func (*scripted) Deny(*wire.Error) func()                             { return func() {} }
func (*scripted) LookUp(context.Context) (bool, error)                { return false, nil }

func (s *scripted) Nest(_ context.Context, q Nested) (*Statement, Shards, error) {
	inner := &scripted{script: s.script, indent: s.indent + "    "}
	st, err := inner.plan(q.Prepared.SQL, q.Bind)
	if err != nil {
		return nil, nil, err
	}
	st.Prepared, st.Nested = q.Prepared, true
	return st, inner, nil
}

func (s *scripted) Transact(_ context.Context, needs Needs, steps func() (string, error)) (string, error) {
	s.note("%s %s", map[bool]string{false: "read", true: "write"}[needs.Writes], s.snap.NamesOf(needs.Shards))
	return steps()
}

func (*scripted) BeforeCopies(context.Context) error { return nil }

func (s *scripted) InOneSnapshot(_ context.Context, read func() error) error {
	s.note("begin one snapshot")
	defer s.note("end the snapshot")
	return read()
}

// shardError is an error of a shard that the client has not got.
type shardError struct{ e *wire.Error }

func (e shardError) Error() string         { return e.e.Error() }
func (e shardError) Reported() *wire.Error { return e.e }

func (s *scripted) Describe(_ context.Context, _ topology.ShardID, text *backend.Statement, _ bool) (params, answer []byte, err error) {
	columns := s.rule("columns", text.SQL)
	if code, fails := strings.CutPrefix(columns, "error "); fails {
		return nil, nil, shardError{wire.Errorf(code, "the shard cannot parse the text")}
	}
	if columns == "" {
		return nil, wire.AppendEmpty(nil, 'n'), nil
	}
	var fields []wire.Field
	for column := range strings.SplitSeq(columns, ", ") {
		name, typ, _ := strings.Cut(column, " ")
		fields = append(fields, wire.Field{Name: name, Type: oids[typ]})
	}
	return nil, wire.AppendRowDescription(nil, fields), nil
}

func (*scripted) Columns(_ context.Context, _ topology.ShardID, fields []wire.Field) (columns []router.Column, collated []int, err error) {
	for _, f := range fields {
		for name, oid := range oids {
			if oid == f.Type {
				columns = append(columns, router.Column{Name: f.Name, OID: oid, Type: name})
			}
		}
	}
	return columns, nil, nil
}

func (s *scripted) Number(_ context.Context, _ topology.ShardID, draws []router.Draw, rows *rowbuf.Buffer) ([]router.Column, error) {
	s.note("draw %d numbers from %s", rows.Rows, draws[0].Sequence)
	var numbers rowbuf.Buffer
	for i := range rows.Rows {
		numbers.AppendText([]byte(strconv.Itoa(101 + i)))
	}
	rows.Columns = append(rows.Columns, numbers.Columns...)
	return []router.Column{{Name: router.NumberName(0), OID: oids["int8"], Type: "int8"}}, nil
}

// arraysOf returns the parameters of a fragment as text, and the length of its last array.
func (s *scripted) arraysOf(f *Fragment) (text string, rows int) {
	if f.Bind == nil {
		return "", 0
	}
	bind, err := wire.ParseBind(append([]byte{0, 0}, f.Bind...))
	if err != nil {
		s.t.Fatalf("ParseBind(%q): %v", f.Bind, err)
	}
	for i := range bind.Count() {
		value, isArray, _, _ := bind.Param(i)
		if rows = 0; isArray {
			var elements []string
			for left := value[min(20, len(value)):]; len(left) > 0; rows++ {
				elements = append(elements, string(rowbuf.Element(&left)[4:]))
			}
			value = []byte("{" + strings.Join(elements, " ") + "}")
		}
		text += fmt.Sprintf(" $%d=%s", i+1, value)
	}
	return text, rows
}

// arrayRows matches the sub-query by which a text reads the arrays of a source.
var arrayRows = regexp.MustCompile(`\(SELECT u\.v0.*? AS u\(v0[, v0-9]*\)\)`)

// run notes a fragment, gives its rows to add, and returns its command tag.
func (s *scripted) run(f *Fragment, add func(body []byte) error) (string, error) {
	shard, sql := s.snap.Shards[f.Shard].Name, f.SQL
	if f.Prepared != nil {
		sql = f.Prepared.SQL
	}
	answer := s.rule(shard, sql)
	params, count := s.arraysOf(f)
	switch {
	case f.Prepared == RoundTripSettings && answer == "":
		answer = "ISO,1"
	case f.Prepared != nil && f.Bind == nil:
		s.note("  %s: parse the statement", shard)
		return "", nil
	case f.Data != nil:
		s.note("  %s: %s %q", shard, sql, f.Data)
	case sql != "":
		s.note("  %s: %s%s", shard, arrayRows.ReplaceAllString(sql, "(…)"), params)
	}
	if code, fails := strings.CutPrefix(answer, "error "); fails {
		return "", wire.Errorf(code, "%s fails", shard)
	}
	if tag, given := strings.CutPrefix(answer, "tag "); given {
		return tag, nil
	}
	if answer != "" {
		count = 0
		for row := range strings.SplitSeq(answer, "; ") {
			if count++; add == nil {
				continue
			}
			if err := add(dataRow(strings.Split(row, ","))); err != nil {
				return "", err
			}
		}
	}
	verb, _, _ := strings.Cut(sql, " ")
	verb = strings.NewReplacer("WITH", "SELECT", "INSERT", "INSERT 0").Replace(verb)
	return verb + " " + strconv.Itoa(count), nil
}

func dataRow(values []string) []byte {
	body := binary.BigEndian.AppendUint16(nil, uint16(len(values)))
	for _, v := range values {
		if v == "NULL" {
			body = binary.BigEndian.AppendUint32(body, math.MaxUint32)
		} else {
			body = append(binary.BigEndian.AppendUint32(body, uint32(len(v))), v...)
		}
	}
	return body
}

func (s *scripted) Queue(_ context.Context, f Fragment) error {
	var add func([]byte) error
	if f.Into != nil {
		add = f.Into.Add
	}
	tag, err := s.run(&f, add)
	if f.Tag != nil {
		*f.Tag = tag
	}
	return err
}

func (s *scripted) Collect(ctx context.Context, fragments []Fragment) error {
	if len(fragments) > 0 {
		s.note("collect")
	}
	for _, f := range fragments {
		if err := s.Queue(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

func (s *scripted) Send(_ context.Context, b Batch, out *Sink) (string, error) {
	s.note("send %s", [...]string{"at once", "in waves", "in turn", "errors first", "alike", "final"}[b.Order])
	var add func([]byte) error
	if out.Rows != nil {
		add = out.Rows.Add
	}
	var verb string
	var sum int64
	for i := range b.Fragments {
		tag, err := s.run(&b.Fragments[i], add)
		if err != nil {
			return "", err
		}
		if b.Order != MustAgree || i == 0 {
			var rows int64
			verb, rows, _ = wire.SplitTag(tag)
			sum += rows
		}
	}
	return verb + " " + strconv.FormatInt(sum, 10), s.Answer(out, nil)
}

func (s *scripted) Merge(ctx context.Context, m Merging, _ *Sink) error {
	s.note("merge: offset %d, limit %d", m.Offset, m.Limit)
	for _, f := range m.Fragments {
		if err := s.Queue(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

func (s *scripted) Answer(out *Sink, rows *rowbuf.Buffer) error {
	if out.TakeHead() != nil {
		s.note("client: RowDescription")
	}
	if rows == nil {
		return nil
	}
	for _, row := range rows.Strings() {
		if out.Rows == nil {
			s.note("client: %s", strings.Join(row, ","))
		} else if err := out.Rows.Add(dataRow(row)); err != nil {
			return err
		}
	}
	return nil
}

func (s *scripted) Try(_ context.Context, write func() (string, error)) (string, bool, error) {
	s.note("try")
	tag, err := write()
	return tag, s.is("taken"), err
}

func (s *scripted) PlaceRows(_ context.Context, rows int, alone func(int) (Fragment, error)) (placed []topology.ShardID, err error) {
	s.note("place rows")
	for row := range rows {
		f, err := alone(row)
		if err != nil {
			return nil, err
		}
		placed = append(placed, f.Shard)
		if _, err := s.run(&f, nil); err != nil {
			return nil, err
		}
	}
	return placed, nil
}

func (s *scripted) Settle(_ context.Context, write func() error) error {
	defer s.note("settle")
	return write()
}

func (s *scripted) PrepareMove(context.Context, *topology.Table, []Move) (bool, error) {
	s.note("prepare the move")
	return s.is("cascades"), nil
}

func (*scripted) FinishMove(context.Context, []Move) error { return nil }

func (*scripted) MissedRows(context.Context, []router.Trail, bool, *RelocationStates) (bool, error) {
	return false, nil
}

func (s *scripted) Carry(_ context.Context, _ *topology.Table, moves []Move) error {
	for _, m := range moves {
		if m.From != m.To {
			s.note("carry %v from %s to %s", m.Keys().Strings(), s.snap.Shards[m.From].Name, s.snap.Shards[m.To].Name)
		}
	}
	return nil
}
