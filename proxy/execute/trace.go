package execute

import (
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/rowbuf"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Trace records the steps of a Statement for EXPLAIN ANALYZE. Each call of Collect, Send and Merge becomes a step: see tracing. An operator may put several
// calls into one step, or a nested statement, with a name of its choice:
//
//	defer x.step("Load")()
type Trace struct {
	Root Step

	// Explain, if set, is put in front of the text of each scan to ask one shard for its plan. That happens after the last step, and takes Explaining.
	Explain    string
	Explaining time.Duration

	// Answered is what the client would have got. The session counts it.
	Answered rowbuf.Count

	open    *Step      // nil: Root
	scans   []scanCall // that the next Collect runs
	samples []*Step    // that have a sample
}

// Step is a node of a Trace. Its figures are the sums of all loops.
type Step struct {
	Name  string
	Part  int      // of a scan, from 1, as in EXPLAIN (SHARDPROXY); 0 if the statement has no parts
	SQL   []string // distinct texts
	Steps []*Step  // in the order in which they have begun

	Loops int
	Rows  int64 // that it has given, or else written
	Bytes int64 // of the rows that it has given
	Time  time.Duration

	// These include the steps below:
	Shards []topology.ShardID
	Sent   int64 // bytes of the parameters and of the data of COPY, which carry the rows of earlier steps

	Plan   []string // the answer of the shard PlanOf to Trace.Explain
	PlanOf topology.ShardID

	parent *Step
	key    string   // tells steps with the same name apart
	whole  bool     // calls count for this step, and do not become steps below it
	sample Fragment // for Trace.Explain
}

// textsMax bounds Step.SQL: each shard of an INSERT has a text of its own.
const textsMax = 8

// unlisted names a step that is left out of the Trace.
const unlisted = ""

// step begins a step that takes all calls until end. Steps with the same name are loops of one node. Without a Trace it does nothing.
func (x *executor) step(name string) (end func()) {
	if x.Trace == nil {
		return func() {}
	}
	s := &Step{}
	if name != unlisted {
		s = x.Trace.current().child(name, "")
	}
	s.whole = true
	return x.Trace.enter(s)
}

// current returns the innermost step that runs.
func (t *Trace) current() *Step {
	if t.open == nil {
		return &t.Root
	}
	return t.open
}

// enter begins a loop of a step.
func (t *Trace) enter(s *Step) (end func()) {
	outer, begun := t.open, time.Now()
	t.open = s
	return func() {
		t.open = outer
		s.Loops++
		s.Time += time.Since(begun)
	}
}

// call returns the step for which a call of Shards counts. The name is for a call outside of executor.step.
func (t *Trace) call(name string, fragments []Fragment) (s *Step, end func()) {
	if s = t.current(); s.whole {
		return s, func() {}
	}
	i := slices.IndexFunc(fragments, func(f Fragment) bool { return f.text() != "" })
	if i < 0 {
		return &Step{}, func() {}
	}
	s = s.child(name, fragments[i].text())
	return s, t.enter(s)
}

// child returns a step below s, which it adds if necessary.
func (s *Step) child(name, key string) *Step {
	for _, c := range s.Steps {
		if c.Name == name && c.key == key {
			return c
		}
	}
	c := &Step{Name: name, key: key, parent: s}
	s.Steps = append(s.Steps, c)
	return c
}

// addFragments notes fragments that shards have accepted.
func (s *Step) addFragments(fragments ...Fragment) {
	for _, f := range fragments {
		text := f.text()
		if text == "" {
			continue
		}
		if len(s.SQL) < textsMax && !slices.Contains(s.SQL, text) {
			s.SQL = append(s.SQL, strings.Clone(text))
		}
		sent := f.parameterBytes() + int64(len(f.Data))
		for at := s; at != nil; at = at.parent {
			if at.Sent += sent; !slices.Contains(at.Shards, f.Shard) {
				at.Shards = append(at.Shards, f.Shard)
			}
		}
	}
}

func (s *Step) addRows(c rowbuf.Count) {
	s.Rows += c.Rows
	s.Bytes += c.Bytes
}

// text returns the SQL of a fragment, "" if it only stands for its shard.
func (f *Fragment) text() string {
	if f.Prepared != nil {
		return strings.TrimSpace(f.Prepared.SQL)
	}
	return strings.TrimSpace(f.SQL)
}

// parsedBind returns the Bind of a fragment that a shard has accepted. Without a Bind it has no parameters.
func (f *Fragment) parsedBind() *wire.Bind {
	bind, _ := wire.ParseBind(append([]byte{0, 0}, f.Bind...)) // behind two empty names
	return &bind
}

// parameterBytes returns the size of a fragment's parameters.
func (f *Fragment) parameterBytes() (n int64) {
	bind := f.parsedBind()
	for i := range bind.Count() {
		value, _, _, _ := bind.Param(i)
		n += int64(len(value))
	}
	return n
}
