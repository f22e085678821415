package loop

import (
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	endEvents  = unix.EPOLLRDHUP | unix.EPOLLHUP | unix.EPOLLERR
	readEvents = unix.EPOLLIN | unix.EPOLLRDHUP | unix.EPOLLET

	kernelMillis = 10 // how long the runner waits without giving its processor back to Go
)

// waiting is a way to wait for events.
type waiting int

const (
	waitNot waiting = iota
	// waitInKernel does not tell Go's scheduler. That is cheapest, but only for a moment. The signal by which Go stops its threads ends the wait.
	waitInKernel
	waitInGo
)

// poller is an epoll set of sockets. It belongs to the runner, except for control and interrupt.
type poller struct {
	sockets int // the set
	events  [128]unix.EpollEvent
	batch   batch

	// Go's poller waits for the set by way of a second one, in which it can be switched off: else each event would also wake a thread of Go's.
	outer   int
	file    *os.File // of outer
	raw     syscall.RawConn
	watched bool // switched on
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
	_ = unix.SetNonblock(outer, true) // by this, NewFile knows that Go's poller is to take it; SetReadDeadline fails otherwise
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
	p.batch.close()
}

func (p *poller) control(op int, fd int32, events uint32) error {
	return os.NewSyscallError("epoll_ctl", unix.EpollCtl(p.sockets, op, int(fd), &unix.EpollEvent{Events: events, Fd: fd}))
}

// interrupt ends the current wait soon, or the next one. Any goroutine may call it.
func (p *poller) interrupt() { _ = p.file.SetReadDeadline(time.Unix(1, 0)) }

// wait returns the next events, which may be none. They are valid until the next call.
func (p *poller) wait(how waiting) []unix.EpollEvent {
	if p.watched != (how == waitInGo) {
		var e unix.EpollEvent
		if p.watched = how == waitInGo; p.watched {
			e.Events = unix.EPOLLIN
		}
		_ = unix.EpollCtl(p.outer, unix.EPOLL_CTL_MOD, p.sockets, &e) // both exist, and a change needs no memory
	}
	switch how {
	case waitNot:
		return p.poll(0)
	case waitInKernel:
		return p.poll(kernelMillis)
	}
	var events []unix.EpollEvent
	err := p.raw.Read(func(uintptr) bool {
		events = p.poll(0)
		return len(events) > 0
	})
	if err != nil {
		_ = p.file.SetReadDeadline(time.Time{})
	}
	return events
}

func (p *poller) poll(millis uintptr) []unix.EpollEvent {
	n, _, errno := syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(p.sockets), uintptr(unsafe.Pointer(&p.events)), uintptr(len(p.events)), millis, 0, 0)
	if errno != 0 { // a signal has come
		return nil
	}
	return p.events[:n]
}
