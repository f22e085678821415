package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	seatsMax    = 40 // for which all writers compete
	seatsOfEach = 5  // behind those, for one writer alone
)

// trySeat takes a seat for a user, unless somebody has it: a seat is unique over all shards. The writer's own seats are found by their number.
func (w *bookWriter) trySeat(ctx context.Context, user int64) {
	seat := w.random.Int64N(seatsMax + 2*seatsOfEach)
	if own := seat - seatsMax; own >= 0 {
		seat = seatsMax + (w.users[0]-1)*seatsOfEach + own%seatsOfEach
	}
	owner, mine := w.seats[seat]
	if !mine && seat >= seatsMax && len(w.unsure[seat]) == 0 { // nobody has it, but shards may have copies of its last row
		_, affected, err := w.do(ctx, "INSERT INTO seats VALUES ($1, $2) ON CONFLICT (seat) DO NOTHING", user, seat)
		switch w.told(fmt.Sprintf("free seat %d for user %d", seat, user), affected, 1, err) {
		case done:
			w.seats[seat] = user
		case unknown:
			w.unsure[seat] = append(w.unsure[seat], user)
		}
		return
	}
	if !mine {
		_, affected, err := w.do(ctx, "INSERT INTO seats VALUES ($1, $2)", user, seat)
		var refused *pgconn.PgError
		// The same user may have the seat since an INSERT whose answer was lost.
		if errors.As(err, &refused) && refused.Code == "23505" &&
			(refused.ConstraintName == "seats_seat_key" || refused.ConstraintName == "seats_pkey" && slices.Contains(w.unsure[seat], user)) {
			return
		}
		switch w.told(fmt.Sprintf("seat %d for user %d", seat, user), affected, 1, err) {
		case done:
			w.seats[seat] = user
		case unknown:
			w.unsure[seat] = append(w.unsure[seat], user)
		}
		return
	}
	if w.random.IntN(2) == 0 {
		rows, _, err := w.do(ctx, "SELECT user_id FROM seats WHERE seat = $1", seat)
		what := fmt.Sprintf("a look at seat %d, which user %d has", seat, owner)
		if w.outcome(what, err) == done {
			w.number(what, rows, func(n int64) bool { return n == owner })
		}
		return
	}
	_, affected, err := w.do(ctx, "DELETE FROM seats WHERE seat = $1", seat)
	switch w.told(fmt.Sprintf("leaving seat %d of user %d", seat, owner), affected, 1, err) {
	case done:
		delete(w.seats, seat)
	case unknown:
		delete(w.seats, seat)
		w.unsure[seat] = append(w.unsure[seat], owner)
	}
}

// checkSeats compares the seats of all shards with what the writers were told, and with their entries in the global index.
func (b *book) checkSeats(t *testing.T) {
	t.Helper()
	stored, entries := make(map[int64]int64), make(map[int64]int64)
	for _, shard := range b.harnessShards().Shards {
		for sql, to := range map[string]map[int64]int64{
			"SELECT seat, user_id FROM seats": stored, "SELECT seat, shardproxy_key FROM shardproxy_index.seats_seat_key": entries,
		} {
			for _, row := range onShard(t, shard, sql) {
				seat, user := int64(number(t, row[0])), int64(number(t, row[1]))
				if other, taken := to[seat]; taken {
					t.Errorf("%s: seat %d is there twice, for user %d and %d", sql, seat, other, user)
				}
				to[seat] = user
			}
		}
	}
	for seat := range int64(seatsMax + bookWriters*seatsOfEach) {
		user, there := stored[seat]
		if entry, entered := entries[seat]; there && (!entered || entry != user) { // an entry may outlast its row
			t.Errorf("seat %d (there: %v) is user %d's, and its entry (there: %v) says %d", seat, there, user, entered, entry)
		}
		for _, w := range b.writers {
			if owner, mine := w.seats[seat]; mine && (!there || user != owner) && len(w.unsure[seat]) == 0 {
				t.Errorf("%s has seat %d for user %d, but it is (there: %v) user %d's", w.name, seat, owner, there, user)
			}
		}
	}
}
