//go:build !race

package loop

const longTransfer = 16 << 10

func noteWrite() {}
