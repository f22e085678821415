package gossip

import (
	"bytes"
	"cmp"
	"context"
	"log"
	"log/slog"
	"strings"
	"sync"
	"time"
)

const (
	logEvery   = time.Minute // the shortest time between two messages of the same kind
	logKindMax = 256         // how many kinds of messages are distinguished
)

// limitedLog logs a message of each kind at most once a minute, and counts the others. Most of these messages have causes outside of
// this proxy, which may come often: a packet with a wrong key, an attempt to reach a seed that is down.
type limitedLog struct {
	log *slog.Logger

	mu   sync.Mutex
	last map[string]*complaint
}

type complaint struct {
	at     time.Time
	hidden int
}

func newLimitedLog(l *slog.Logger) *limitedLog {
	return &limitedLog{log: l, last: map[string]*complaint{}}
}

func (l *limitedLog) warn(msg string, args ...any) { l.tell(slog.LevelWarn, msg, msg, args...) }

// tell logs msg, unless a message of the same kind was logged within the last minute.
func (l *limitedLog) tell(level slog.Level, kind, msg string, args ...any) {
	l.mu.Lock()
	c := l.last[kind]
	if c == nil {
		if len(l.last) >= logKindMax {
			clear(l.last)
		}
		c = &complaint{}
		l.last[kind] = c
	}
	if time.Since(c.at) < logEvery {
		c.hidden++
		l.mu.Unlock()
		return
	}
	hidden := c.hidden
	c.at, c.hidden = time.Now(), 0
	l.mu.Unlock()
	if hidden > 0 {
		args = append(args, "also", hidden)
	}
	l.log.Log(context.Background(), level, msg, args...)
}

// memberlistLog returns a logger for memberlist. It logs memberlist's errors as warnings, and its warnings as info, both at most once a
// minute for each kind. Everything else is debug.
func (g *Group) memberlistLog() *log.Logger {
	return log.New(memberlistWriter{g.limited}, "", 0)
}

type memberlistWriter struct{ log *limitedLog }

func (w memberlistWriter) Write(b []byte) (int, error) {
	line := string(bytes.TrimSpace(b))
	level, text, _ := strings.Cut(line, "] ")
	text = strings.TrimPrefix(text, "memberlist: ")
	kind, _, _ := strings.Cut(text, " from=")
	kind = strings.Map(func(r rune) rune { // messages that only differ in addresses, ports or times are of the same kind
		if r >= '0' && r <= '9' {
			return -1
		}
		return r
	}, kind)
	switch level {
	case "[ERR", "[ERROR":
		w.log.tell(slog.LevelWarn, kind, "gossip: "+text)
	case "[WARN":
		w.log.tell(slog.LevelInfo, kind, "gossip: "+text)
	default:
		w.log.log.Debug("gossip: " + cmp.Or(text, line))
	}
	return len(b), nil
}
