/* All kernels for x86-64 with AVX-512. */
#include "kernel.h"
#ifdef __x86_64__
#include <immintrin.h>
#ifdef __clang__
#pragma clang attribute push(__attribute__((target("avx512f,avx2,fma,bmi"))), apply_to = function)
#else
#pragma GCC target("avx512f,avx2,fma,bmi")
#endif

#define LANES 16
#define TABLE avx512_kernels
#define VECTOR_FMA _mm512_fmadd_ps
#define NONZERO_BITS(x) _mm512_cmp_ps_mask(x, _mm512_setzero_ps(), _CMP_NEQ_UQ)
#include "all.h"

#ifdef __clang__
#pragma clang attribute pop
#endif
#endif
