package loop

import (
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	inEvent    = unix.EPOLLIN
	outEvent   = unix.EPOLLOUT
	endEvents  = unix.EPOLLRDHUP | unix.EPOLLHUP | unix.EPOLLERR
	readEvents = unix.EPOLLIN | unix.EPOLLRDHUP | unix.EPOLLET

	opAdd, opModify, opRemove = unix.EPOLL_CTL_ADD, unix.EPOLL_CTL_MOD, unix.EPOLL_CTL_DEL
)

type event = unix.EpollEvent

// poller is an epoll set of sockets. Only the first runner may call enableGoPoller and waitInGo.
type poller struct {
	sockets int // descriptor of the epoll set

	// outer is an epoll set with the set above as its only member. Go's poller waits on outer, so that enableGoPoller can mute the events.
	// Otherwise each event would also wake a Go thread.
	outer   int
	file    *os.File // of outer
	raw     syscall.RawConn
	watched bool // outer reports the events of sockets
}

func newPoller() (*poller, error) {
	sockets, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	outer, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		_ = unix.Close(sockets)
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	_ = unix.SetNonblock(outer, true) // NewFile registers only a non-blocking descriptor with Go's poller; SetReadDeadline needs that
	p := &poller{sockets: sockets, outer: outer, file: os.NewFile(uintptr(outer), "epoll")}
	if err = p.file.SetReadDeadline(time.Time{}); err == nil {
		err = os.NewSyscallError("epoll_ctl", unix.EpollCtl(outer, unix.EPOLL_CTL_ADD, sockets, &unix.EpollEvent{}))
	}
	if err == nil {
		p.raw, err = p.file.SyscallConn()
	}
	if err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *poller) close() {
	_ = p.file.Close()
	_ = unix.Close(p.sockets)
}

func (p *poller) control(op int, fd int32, events uint32) error {
	return os.NewSyscallError("epoll_ctl", unix.EpollCtl(p.sockets, op, int(fd), &unix.EpollEvent{Events: events, Fd: fd}))
}

// interrupt ends the current wait soon, or the next one. Any goroutine may call it.
func (p *poller) interrupt() { _ = p.file.SetReadDeadline(time.Unix(1, 0)) }

// enableGoPoller switches the delivery of events to Go's poller on or off.
func (p *poller) enableGoPoller(watched bool) {
	if p.watched != watched {
		var e unix.EpollEvent
		if p.watched = watched; watched {
			e.Events = unix.EPOLLIN
		}
		_ = unix.EpollCtl(p.outer, unix.EPOLL_CTL_MOD, p.sockets, &e) // cannot fail: both sets exist, and a modification allocates nothing
	}
}

// waitInGo waits without a thread, until there are events or interrupt is called.
func (p *poller) waitInGo(room []event) (events []event) {
	err := p.raw.Read(func(uintptr) bool {
		events = p.poll(room, 0)
		return len(events) > 0
	})
	if err != nil {
		_ = p.file.SetReadDeadline(time.Time{})
	}
	return events
}

// waitInSyscall is poll for kernelMillis, during which Go may give the processor to another thread.
func (p *poller) waitInSyscall(room []event) []event {
	n, _ := unix.EpollWait(p.sockets, room, kernelMillis) // fails only if a signal interrupts the wait
	return room[:max(n, 0)]
}

// poll waits for events without releasing the processor to Go's scheduler. That is cheapest, but the wait must be short. Go's preemption signal ends it.
func (p *poller) poll(room []event, millis uintptr) []event {
	n, _, errno := syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(p.sockets), uintptr(unsafe.Pointer(&room[0])), uintptr(len(room)), millis, 0, 0)
	if errno != 0 { // a signal has come
		return nil
	}
	return room[:n]
}
