package transaction

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shardproxy/wire"
)

// fault is how a scripted shard fails at one statement.
type fault string

const (
	refuses    fault = "refuses"
	lostBefore fault = "is lost before"
	lostBehind fault = "is lost behind"
)

var verbOf = regexp.MustCompile(`^\w+( PREPARED| TRANSACTION)?`)

// scriptedLane is a shard that keeps the state of one transaction, and fails at the first statement that begins with failsAt.
type scriptedLane struct {
	name    string
	failsAt string
	fault   fault
	journal *[]string

	state    string // open, prepared, committed or aborted
	answer   Answer
	lost     bool
	leftOver []string
}

func (l *scriptedLane) Shard() string        { return l.name }
func (l *scriptedLane) Prepared()            {}
func (l *scriptedLane) LeaveOver(sql string) { l.leftOver = append(l.leftOver, sql) }

func (l *scriptedLane) Send(sql string) {
	statements := strings.Split(sql, "; ")
	verb := verbOf.FindString(statements[len(statements)-1])
	*l.journal = append(*l.journal, l.name+" "+verb)
	fails := l.failsAt == verb
	if !l.lost && (!fails || l.fault == lostBehind) {
		l.apply(verb)
	}
	l.answer = Answer{Tag: verb}
	switch {
	case fails && l.fault == refuses:
		refusal := wire.Errorf(wire.CodeUniqueViolation, "refused")
		l.answer = Answer{Err: refusal, Refusal: refusal}
	case fails || l.lost:
		l.lost, l.answer = true, Answer{Err: errors.New("lost"), Lost: true}
	}
}

func (l *scriptedLane) apply(verb string) {
	next := map[string]string{
		"open PREPARE TRANSACTION": "prepared", "open COMMIT": "committed",
		"prepared COMMIT PREPARED": "committed", "prepared ROLLBACK PREPARED": "aborted",
	}
	if state, ok := next[l.state+" "+verb]; ok {
		l.state = state
	}
}

func (l *scriptedLane) Receive() Answer {
	a := l.answer
	l.answer = Answer{}
	return a
}

// Commit looks the outcome up if the answer is lost, as a session does.
func (l *scriptedLane) Commit(context.Context, string) error {
	l.Send("COMMIT")
	if a := l.Receive(); l.state != "committed" {
		return a.Err
	}
	return nil
}

// settle does what follows a commit: the session rolls back what is open, and Recovery runs what was left over.
func (l *scriptedLane) settle() {
	for _, sql := range l.leftOver {
		l.apply(verbOf.FindString(sql))
	}
	if l.state == "open" {
		l.state = "aborted"
	}
}

// scripted returns a commit over a decider, two shards with rows and one with entries.
func scripted() (commit *TwoPhase, lanes []*scriptedLane, journal *[]string) {
	journal = new([]string)
	for _, name := range []string{"decider", "rows1", "rows2", "entries"} {
		lanes = append(lanes, &scriptedLane{name: name, state: "open", journal: journal})
	}
	return &TwoPhase{
		GID: NewGID("test", "decider"), Decider: lanes[0], Rows: []Lane{lanes[1], lanes[2]}, Entries: []Lane{lanes[3]},
		BeforePrepare: func() error { return nil }, Log: slog.New(slog.DiscardHandler),
	}, lanes, journal
}

func TestTwoPhaseOrder(t *testing.T) {
	commit, _, journal := scripted()
	if fate, err := commit.Decide(t.Context()); fate != Committed {
		t.Fatalf("Decide() = %v, %v, want Committed", fate, err)
	}
	commit.Finish()
	want := []string{
		"decider INSERT", "rows1 PREPARE TRANSACTION", "rows2 PREPARE TRANSACTION", "entries PREPARE TRANSACTION",
		"decider COMMIT", "rows1 COMMIT PREPARED", "rows2 COMMIT PREPARED", "entries COMMIT PREPARED",
	}
	if !slices.Equal(*journal, want) {
		t.Errorf("the shards were sent %q, want %q", *journal, want)
	}
}

// TestTwoPhaseIsAtomic has each shard fail at each of its statements, in each way. All shards end with the outcome that the client got.
func TestTwoPhaseIsAtomic(t *testing.T) {
	steps := [][]string{{"INSERT", "COMMIT"}, {"PREPARE TRANSACTION", "COMMIT PREPARED"}}
	for at := range 4 {
		for _, step := range steps[min(at, 1)] {
			for _, how := range []fault{refuses, lostBefore, lostBehind} {
				commit, lanes, _ := scripted()
				lanes[at].failsAt, lanes[at].fault = step, how
				what := fmt.Sprintf("%s %s %s", lanes[at].name, how, step)
				wantFate, wantState := Aborted, "aborted"
				if step == "COMMIT PREPARED" || step == "COMMIT" && how == lostBehind {
					wantFate, wantState = Committed, "committed"
				}
				fate, err := commit.Decide(t.Context())
				if fate != wantFate || (err == nil) != (fate == Committed) {
					t.Errorf("%s: Decide() = %v, %v, want %v", what, fate, err, wantFate)
				}
				if fate == Committed {
					commit.Finish()
				}
				for _, l := range lanes {
					if l.settle(); l.state != wantState {
						t.Errorf("%s: the transaction is %s on %s, want %s", what, l.state, l.name, wantState)
					}
				}
			}
		}
	}
}

// unknownLane is a decider that cannot learn the outcome of its COMMIT.
type unknownLane struct{ Lane }

func (unknownLane) Commit(context.Context, string) error {
	return wire.Errorf(wire.CodeTransactionUnknown, "lost")
}

func TestTwoPhaseLeavesTheUnknownPrepared(t *testing.T) {
	commit, lanes, _ := scripted()
	commit.Decider = unknownLane{commit.Decider}
	if fate, err := commit.Decide(t.Context()); fate != Unknown || err == nil {
		t.Errorf("Decide() = %v, %v, want Unknown and an error", fate, err)
	}
	for _, l := range lanes[1:] {
		if l.settle(); l.state != "prepared" {
			t.Errorf("the transaction is %s on %s, want prepared: only Recovery may end it", l.state, l.name)
		}
	}
}
