// Package rebalance decides how key ranges go from one shard to another: which ranges (the schedule), and in which
// steps (the state machine of a move). It has no connection, no clock and no goroutine. Times and answers arrive as
// events. What must be done leaves as effects.
//
//	            ┌──────────────────────┐ effects  ┌─────────────┐   mover (rows), fences, holds,
//	journal ───►│ Step(move, event)    │─────────►│ coordinator │──►catalog, timers
//	  ▲         │   → move', effects   │◄─────────│             │◄──
//	  │         └──────────────────────┘  events  └─────────────┘
//	  └──── the move, before each effect that must not be forgotten
//
// The central type is Move, the value that is stored in the journal. If a coordinator is lost, the next one to get the
// lease continues the move by Resume. Packages coordinator, mover, join and weigh do the work. docs/internals/moves.md
// describes the protocol, its guarantees, and what it requires of the effects.
package rebalance
