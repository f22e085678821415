//go:build !linux

package loop

import (
	"errors"

	"golang.org/x/sys/unix"
)

// A Loop works only on Linux: elsewhere newPoller fails, and so does Adopt. The package builds there for shardctl, which
// plans statements with the code of sessions.

const (
	inEvent, outEvent, endEvents, readEvents = 0, 0, 0, 0
	opAdd, opModify, opRemove                = 0, 0, 0
)

type (
	event  struct{ Events, Fd int32 }
	poller struct{}
	batch  struct{ refused bool }
)

func newPoller() (*poller, error)                { return nil, errors.ErrUnsupported }
func (*poller) control(int, int32, uint32) error { return errors.ErrUnsupported }
func (*poller) close()                           {}
func (*poller) interrupt()                       {}
func (*poller) enableGoPoller(bool)              {}
func (*poller) waitInGo([]event) []event         { return nil }
func (*poller) waitInSyscall([]event) []event    { return nil }
func (*poller) poll([]event, uintptr) []event    { return nil }
func (*batch) send([]*Task)                      {}
func (*batch) close()                            {}
func readNow(int32, []byte) (int, error)         { return 0, errors.ErrUnsupported }
func writeNow(int32, []byte) (int, error)        { return 0, errors.ErrUnsupported }

// PeerClosed is the poll(2) event for a connection that the peer has closed: see Holds.
const PeerClosed = unix.POLLHUP

// Holds reports, without waiting, whether a socket has any of the poll(2) events or is broken.
func Holds(fd uintptr, events int16) bool {
	n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: events}}, 0)
	return n > 0
}
