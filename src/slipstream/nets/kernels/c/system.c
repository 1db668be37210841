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

static SRWLOCK sleep_lock = SRWLOCK_INIT;
static CONDITION_VARIABLE change = CONDITION_VARIABLE_INIT;
static void lock_sleepers(void) { AcquireSRWLockExclusive(&sleep_lock); }
static void unlock_sleepers(void) { ReleaseSRWLockExclusive(&sleep_lock); }
static void await_broadcast(void) { SleepConditionVariableSRW(&change, &sleep_lock, INFINITE, 0); }
static void broadcast(void) { WakeAllConditionVariable(&change); }

#else
#include <pthread.h>
#include <sched.h>
#include <sys/file.h>
#include <time.h>
#include <unistd.h>

bool lock_file(int64_t file) { return !flock(file, LOCK_EX); }
void unlock_file(int64_t file) { flock(file, LOCK_UN); }
void yield_core(void) { sched_yield(); }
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

static pthread_mutex_t sleep_lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t change = PTHREAD_COND_INITIALIZER;
static void lock_sleepers(void) { pthread_mutex_lock(&sleep_lock); }
static void unlock_sleepers(void) { pthread_mutex_unlock(&sleep_lock); }
static void await_broadcast(void) { pthread_cond_wait(&change, &sleep_lock); }
static void broadcast(void) { pthread_cond_broadcast(&change); }
#endif

/* A timed sleep would last a tick of Windows' timer, 15.6 ms. A sleeper counts itself before it reads its word, and a
 * writer reads the count after its word, so one of the two sees the other. */
static int sleepers;

void sleep_while_equal(const int64_t *word, int64_t old) {
    lock_sleepers();
    __atomic_fetch_add(&sleepers, 1, __ATOMIC_SEQ_CST);
    while (__atomic_load_n(word, __ATOMIC_SEQ_CST) == old) await_broadcast();
    __atomic_fetch_sub(&sleepers, 1, __ATOMIC_SEQ_CST);
    unlock_sleepers();
}

void store_and_wake(int64_t *word, int64_t value) {
    __atomic_store_n(word, value, __ATOMIC_SEQ_CST);
    if (!__atomic_load_n(&sleepers, __ATOMIC_SEQ_CST)) return;
    lock_sleepers();
    broadcast();
    unlock_sleepers();
}
