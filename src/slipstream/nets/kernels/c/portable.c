/* All kernels for any CPU: NEON on arm64. Where the baseline has no fused multiply-add, as on x86-64, they are slow. */
#include "kernel.h"
#ifdef __aarch64__
#include <arm_neon.h>
#define VECTOR_FMA(a, b, c) vfmaq_f32(c, a, b)
#define NONZERO_BITS(x) vaddvq_u32(vbicq_u32((uint32x4_t){1, 2, 4, 8}, vceqzq_f32(x)))
#endif

#ifndef LANES
#define LANES 4
#endif
#define TABLE portable_kernels
#include "all.h"
