/* How a kernel is declared, and the types that all files share.
 *
 * The declaration of a kernel's arguments is also its Python signature: `library.py` reads the text, and `module.c`
 * checks every call against it. An array is followed by its shape, as in `const float *x OF(N, K)`; extents of one
 * name must be equal, and the kernel gets them as the `Size`s that end the declaration. Arrays are contiguous, except
 * `Input` and `Output` matrices. The first extent of a contiguous array takes up any further leading axes.
 */
#pragma once
#include <math.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "system.h"

typedef int64_t Index, Size;
typedef uint64_t Key; /* selects a stream of random numbers */

typedef struct {
    float *at; /* NULL: absent */
    Index rows, columns;
    Index down, across; /* floats from one row to the next, and from one column to the next */
} Matrix, Input, Output;

typedef struct {
    const char *error; /* raised as a ValueError */
    double value;      /* returned otherwise */
    bool stop;         /* ends a `repeat` */
} Result;

typedef struct {
    const char *name, *declaration;
    Result (*run)(const void *arguments);
} Kernel;

_Static_assert(sizeof(void *) == 8, "each argument takes eight bytes");

#define OF(...)
#define OPTIONAL /* None arrives as NULL */
#define DONE ((Result){.value = 0})
#define STOP ((Result){.stop = true})
#define VALUE(x) ((Result){.value = (x)})
#define NO_MEMORY ((Result){.error = ""})
#define REQUIRE(condition) \
    if (!(condition)) return (Result){.error = "requires " #condition}

#define KERNEL(name, ...) \
    typedef struct { __VA_ARGS__; } name##_arguments; \
    static const char name##_declaration[] = #__VA_ARGS__; \
    static Result name(name##_arguments a); \
    static Result name##_entry(const void *arguments) { \
        name##_arguments a; \
        memcpy(&a, arguments, sizeof a); \
        return name(a); \
    } \
    static Result name(name##_arguments a)

#define INLINE static inline __attribute__((always_inline))
#define FOR(i, n) for (Index i = 0; i < (n); i++)
#define ALIGNED __attribute__((aligned(64)))
