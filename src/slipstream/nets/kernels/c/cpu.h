/* The vector instructions that both the CPU and the operating system support.
 *
 * __builtin_cpu_supports needs the compiler's runtime library, which Clang does not link when it targets MSVC. */

#ifdef __x86_64__
#include <cpuid.h>

static struct {
    bool has_avx2, has_avx512; /* the first with FMA and BMI */
} cpu;

/* Bits of XCR0: the registers that the operating system saves. */
enum { SAVES_YMM = 0x06, SAVES_ZMM = 0xe6 };

static void detect_cpu_features(void) {
    unsigned a, b, c, d, saved;
    const unsigned basic = bit_OSXSAVE | bit_AVX | bit_FMA;
    if (!__get_cpuid(1, &a, &b, &c, &d) || (c & basic) != basic) return;
    __asm__ volatile("xgetbv" : "=a"(saved), "=d"(d) : "c"(0));
    if (!__get_cpuid_count(7, 0, &a, &b, &c, &d)) return;
    cpu.has_avx2 = (saved & SAVES_YMM) == SAVES_YMM && (b & bit_AVX2) && (b & bit_BMI);
    cpu.has_avx512 = cpu.has_avx2 && (saved & SAVES_ZMM) == SAVES_ZMM && (b & bit_AVX512F);
}
#else
static void detect_cpu_features(void) {}
#endif
