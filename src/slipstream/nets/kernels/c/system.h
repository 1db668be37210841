/* What differs between operating systems. A `file` is a descriptor, or a handle on Windows; `bool` is success. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifndef _WIN32
#pragma GCC visibility push(hidden)
#endif
bool lock_file(int64_t file);
void unlock_file(int64_t file);
bool write_at(int64_t file, const void *data, size_t bytes, int64_t position);
void yield_core(void);
void sleep_while_equal(const int64_t *word, int64_t old); /* until another thread changes it by: */
void store_and_wake(int64_t *word, int64_t value);
double read_clock(void);              /* monotonic seconds */
void *allocate_aligned(size_t bytes); /* a multiple of 64, on a cache line */
void deallocate(void *memory);
#ifndef _WIN32
#pragma GCC visibility pop
#endif
