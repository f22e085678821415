package loop

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// readNow and writeNow use a non-blocking socket. They return at once, so Go's scheduler need not know of them.
// Package syscall tells the scheduler, which costs more than it seems: see decision 27. Transfers above longTransfer bytes use package syscall all the same:
// that keeps the scheduler's watchdog awake, which interrupts goroutines that compute for long.
func readNow(fd int32, p []byte) (int, error) {
	if len(p) > longTransfer {
		return syscall.Read(int(fd), p)
	}
	return transfer(unix.SYS_RECVFROM, fd, p, 0)
}

func writeNow(fd int32, p []byte) (int, error) {
	if len(p) > longTransfer {
		return syscall.Write(int(fd), p)
	}
	return transfer(unix.SYS_SENDTO, fd, p, unix.MSG_NOSIGNAL)
}

// transfer uses the calls for sockets, which skip the kernel's checks of files.
func transfer(call uintptr, fd int32, p []byte, flags uintptr) (int, error) {
	n, _, errno := syscall.RawSyscall6(call, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)), flags, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// PeerClosed is the poll(2) event for a connection that the peer has closed: see Holds.
const PeerClosed = unix.POLLRDHUP

// Holds reports, without waiting, whether a socket has any of the poll(2) events or is broken.
func Holds(fd uintptr, events int16) bool {
	for {
		state, now := unix.PollFd{Fd: int32(fd), Events: events}, unix.Timespec{}
		n, _, errno := syscall.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&state)), 1, uintptr(unsafe.Pointer(&now)), 0, 0, 0)
		if errno != syscall.EINTR {
			return errno == 0 && n > 0
		}
	}
}
