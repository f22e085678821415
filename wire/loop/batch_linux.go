package loop

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// batch submits several socket writes in one system call. The zero value is ready.
type batch struct {
	context uintptr // the kernel's AIO context; 0 before the first use
	refused bool    // AIO is unavailable or has failed, so each task writes by itself

	n        int
	writes   [batchMax]*Write
	requests [batchMax]request
	pointers [batchMax]*request
	results  [batchMax]result
}

// request and result are struct iocb and struct io_event of linux/aio_abi.h.
type request struct {
	index, _     uint64
	operation, _ uint16
	fd           uint32
	data, size   uint64
	_, _, _      uint64
}

type result struct {
	index, _ uint64
	sent, _  int64
}

const operationWrite = 1 // IOCB_CMD_PWRITE

// send submits the pending writes of the tasks.
func (b *batch) send(tasks []*Task) {
	if len(tasks) == 1 && len(tasks[0].writes) == 1 { // a plain write costs less
		return
	}
	if b.context == 0 {
		if _, _, errno := syscall.Syscall(unix.SYS_IO_SETUP, batchMax, uintptr(unsafe.Pointer(&b.context)), 0); errno != 0 {
			b.refused = true
			return
		}
	}
	for _, t := range tasks {
		for i := range t.writes {
			b.add(&t.writes[i])
		}
	}
	b.submit()
}

func (b *batch) add(w *Write) {
	if len(w.Data) == 0 || len(w.Data) > batchedTo || w.Conn.use(&w.Conn.out) != nil {
		return
	}
	address := uintptr(unsafe.Pointer(unsafe.SliceData(w.Data))) // writes keeps the data alive, and the heap does not move
	b.requests[b.n] = request{index: uint64(b.n), operation: operationWrite, fd: uint32(w.Conn.fd), data: uint64(address), size: uint64(len(w.Data))}
	b.writes[b.n], b.pointers[b.n] = w, &b.requests[b.n]
	if b.n++; b.n == batchMax {
		b.submit()
	}
}

func (b *batch) submit() {
	owed, _, errno := syscall.RawSyscall(unix.SYS_IO_SUBMIT, b.context, uintptr(b.n), uintptr(unsafe.Pointer(&b.pointers)))
	for errno == 0 && owed > 0 {
		got, _, failed := syscall.RawSyscall6(unix.SYS_IO_GETEVENTS, b.context, owed, owed, uintptr(unsafe.Pointer(&b.results)), 0, 0)
		if failed == syscall.EINTR {
			continue
		}
		if failed != 0 { // the number of bytes sent is unknown, so the connections cannot be used any more
			for _, w := range b.writes[:b.n] {
				_ = w.Conn.Close()
			}
			b.refused = true
			break
		}
		for _, r := range b.results[:got] {
			b.writes[r.index].Sent = int(max(r.sent, 0))
		}
		owed -= got
	}
	for _, w := range b.writes[:b.n] {
		w.Conn.done()
	}
	clear(b.writes[:b.n])
	b.n = 0
}

// close destroys the AIO context, which takes some tens of milliseconds.
func (b *batch) close() {
	if b.context != 0 {
		_, _, _ = syscall.Syscall(unix.SYS_IO_DESTROY, b.context, 0, 0)
	}
}
