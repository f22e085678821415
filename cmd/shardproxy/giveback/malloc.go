package giveback

/*
#include <stdlib.h>
#ifdef __GLIBC__
#include <malloc.h>
static void limit(int bytes) { mallopt(M_MMAP_THRESHOLD, bytes); mallopt(M_TRIM_THRESHOLD, bytes); }
static void trim(void) { malloc_trim(0); }
#else
static void limit(int bytes) {}
static void trim(void) {}
#endif
*/
import "C"

// arenaSpareBytes is the free memory that the C library may keep at the end of a thread's arena. The SQL parser needs
// less for a statement of ordinary size, so these cost no system call.
const arenaSpareBytes = 512 << 10

// limitMalloc fixes glibc's thresholds. Else they grow with the longest statement, up to 64 MB for each thread, and
// malloc_trim does not reach that memory.
func limitMalloc() { C.limit(arenaSpareBytes) }

// trimMalloc returns the free pages inside of the arenas.
func trimMalloc() { C.trim() }
