/* All kernels for x86-64 with AVX2. */
#include "kernel.h"
#ifdef __x86_64__
#include <immintrin.h>
#ifdef __clang__
#pragma clang attribute push(__attribute__((target("avx2,fma,bmi"))), apply_to = function)
#else
#pragma GCC target("avx2,fma,bmi")
#endif

#define LANES 8
#define TABLE avx2_kernels
#define VECTOR_FMA _mm256_fmadd_ps
#define NONZERO_BITS(x) _mm256_movemask_ps(_mm256_cmp_ps(x, _mm256_setzero_ps(), _CMP_NEQ_UQ))
#include "all.h"

#ifdef __clang__
#pragma clang attribute pop
#endif
#endif
