// Package loop runs many sessions on few threads, each as ordinary sequential code. That saves what Go's scheduler and poller cost for
// every message (docs/decisions/0048-sessions-are-coroutines-of-one-loop.md).
//
//	             epoll_wait           queue            next()
//	sockets ───────────────► runner ────────► Task ───────────► the session's code
//	                           ▲                                   │ Conn.Read finds no data, or Task.Park
//	                           └───────────────────────────────────┘
//
// A Task is a coroutine: the runner switches to it directly, and gets the thread back when the task waits for a Conn that it owns.
// The loop has as many runners as it needs cores.
//
// A task may also compute for long, or block on anything else. Then the runner gets a new goroutine, and the old one stays with the task: at once if
// the task has called AnnounceBlocking, else when the watchdog notices. While such stalls are frequent, the loop
// spreads: each task is resumed by a goroutine of its own. So the loop decides only how fast a task runs, never whether it runs.
package loop
