/* The calls of the operating system that the kernels make; `slipstream/system/` has their counterparts in Python. */
#include "system.h"

#include <stdlib.h>

#ifdef _WIN32
#include <malloc.h>
#include <windows.h>

#define AT(position) (&(OVERLAPPED){.Offset = (DWORD)(position), .OffsetHigh = (DWORD)((position) >> 32)})
static const int64_t LOCKED_BYTE = (int64_t)1 << 62;

bool lock_file(int64_t file) { return LockFileEx((HANDLE)file, LOCKFILE_EXCLUSIVE_LOCK, 0, 1, 0, AT(LOCKED_BYTE)); }
void unlock_file(int64_t file) { UnlockFileEx((HANDLE)file, 0, 1, 0, AT(LOCKED_BYTE)); }
void yield_core(void) { SwitchToThread(); }
void sleep_briefly(void) { Sleep(1); }
void *allocate_aligned(size_t bytes) { return _aligned_malloc(bytes, 64); }
void deallocate(void *memory) { _aligned_free(memory); }

bool write_at(int64_t file, const void *data, size_t bytes, int64_t position) {
    DWORD written;
    return WriteFile((HANDLE)file, data, (DWORD)bytes, &written, AT(position)) && written == bytes;
}

double read_clock(void) {
    LARGE_INTEGER now, frequency;
    QueryPerformanceCounter(&now);
    QueryPerformanceFrequency(&frequency);
    return (double)now.QuadPart / frequency.QuadPart;
}

#else
#include <sched.h>
#include <sys/file.h>
#include <time.h>
#include <unistd.h>

bool lock_file(int64_t file) { return !flock(file, LOCK_EX); }
void unlock_file(int64_t file) { flock(file, LOCK_UN); }
void yield_core(void) { sched_yield(); }
void sleep_briefly(void) { nanosleep(&(struct timespec){.tv_nsec = 50000}, NULL); }
void *allocate_aligned(size_t bytes) { return aligned_alloc(64, bytes); }
void deallocate(void *memory) { free(memory); }

bool write_at(int64_t file, const void *data, size_t bytes, int64_t position) {
    return pwrite(file, data, bytes, position) == (ssize_t)bytes;
}

double read_clock(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec + 1e-9 * now.tv_nsec;
}
#endif
