/* Products of matrices that skip the zeros of the first: behind ReLUs these are half of all numbers, or more.
 *
 * A block of the second matrix stays in the processor's first cache, and each row of the first adds up those of the
 * block's rows for which it has no zero. Terms are summed in their order, wherever the arrays lie in memory.
 * `_sparse.pyi` says how it is called.
 */
#define Py_LIMITED_API 0x030B0000
#include <Python.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#if !defined(__x86_64__) || !defined(__GNUC__)
#error "this is for x86-64, and GCC or Clang; Slipstream is installed without it"
#endif
#include <immintrin.h>

#define AVX2 __attribute__((target("avx2,fma,bmi")))
#define INLINE AVX2 static inline __attribute__((always_inline)) /* then widths are constants, and sums registers */
#define ALIGNED __attribute__((aligned(64)))
#ifdef __clang__
#define UNROLLED /* it does so by itself; told to, it keeps the sums in memory */
#else
#define UNROLLED _Pragma("GCC unroll 12")
#endif
#define EACH(v, floats) UNROLLED for (int v = 0; v < (floats) / LANES; v++)

enum {
    LANES = 8,   /* floats of a register */
    TERMS = 64,  /* rows of a block: a word has a bit for each */
    WIDE = 96,   /* columns of a block: twelve of the sixteen registers, and 24 KiB */
    NARROW = 64, /* the least that keep both of a core's multipliers busy */
    ROWS = 256   /* of a strip */
};

typedef Py_ssize_t Index;

typedef struct {
    float *at; /* NULL: not given */
    Index rows, columns;
    Index down, across; /* floats from one row to the next, and from one column */
} Matrix;

typedef struct {
    Matrix a, b, out, bias, times, gate, flip;
    int relu;
} Product;

/* What is multiplied with one row of blocks: TERMS columns of the first matrix, from a row and a term on. */
typedef struct {
    float factors[ROWS * TERMS] ALIGNED;
    uint64_t bits[ROWS];
    Index row, rows, term;
} Strip;

static Index least(Index a, Index b) { return a < b ? a : b; }

/* -- arithmetic ------------------------------------------------------------------------------------------------ */

/* Eight rows of eight numbers, `step` apart, become the columns of eight rows, `down` apart. */
INLINE void transpose(const float *from, Index step, float *to, Index down) {
    for (int half = 0; half < LANES; half += 4) {
        __m256 r[4];
        for (int i = 0; i < 4; i++) {
            const float *row = from + i * step + half;
            r[i] = _mm256_insertf128_ps(_mm256_castps128_ps256(_mm_loadu_ps(row)), _mm_loadu_ps(row + 4 * step), 1);
        }
        __m256 low = _mm256_unpacklo_ps(r[0], r[1]), low2 = _mm256_unpacklo_ps(r[2], r[3]);
        __m256 high = _mm256_unpackhi_ps(r[0], r[1]), high2 = _mm256_unpackhi_ps(r[2], r[3]);
        _mm256_storeu_ps(to + (half + 0) * down, _mm256_shuffle_ps(low, low2, 0x44));
        _mm256_storeu_ps(to + (half + 1) * down, _mm256_shuffle_ps(low, low2, 0xEE));
        _mm256_storeu_ps(to + (half + 2) * down, _mm256_shuffle_ps(high, high2, 0x44));
        _mm256_storeu_ps(to + (half + 3) * down, _mm256_shuffle_ps(high, high2, 0xEE));
    }
}

/* Copy `rows` rows of `m`, from a row and a column on, to rows of `width` floats; zeros where `m` has ended. */
INLINE void pack(const Matrix *m, Index row, Index rows, Index column, const int width, float *to) {
    const Index columns = least(width, m->columns - column), down = m->down, across = m->across;
    const float *from = m->at + row * down + column * across;
    if (across == 1 && columns == width) {
        for (Index i = 0; i < rows; i++)
            EACH(v, width) _mm256_store_ps(to + i * width + v * LANES, _mm256_loadu_ps(from + i * down + v * LANES));
        return;
    }
    if (columns < width) memset(to, 0, rows * width * sizeof(float));
    const Index turned = down == 1 && columns % LANES == 0 ? rows - rows % LANES : 0;
    for (Index j = 0; j < columns; j += LANES)
        for (Index i = 0; i < turned; i += LANES) transpose(from + j * across + i, across, to + i * width + j, width);
    for (Index i = turned; i < rows; i++)
        for (Index j = 0; j < columns; j++) to[i * width + j] = from[i * down + j * across];
}

/* A bit for each of TERMS numbers that is not zero. NaN is not, so that it shows in the result. */
INLINE uint64_t not_zero(const float *factors) {
    uint64_t bits = 0;
    EACH(v, TERMS) {
        const __m256 is = _mm256_cmp_ps(_mm256_load_ps(factors + v * LANES), _mm256_setzero_ps(), _CMP_NEQ_UQ);
        bits |= (uint64_t)_mm256_movemask_ps(is) << v * LANES;
    }
    return bits;
}

/* Add the terms of a strip to `width` columns of the result. The first begin with the bias, the last end the sums. */
INLINE void add_block(const Product *p, const Strip *strip, Index column, const int width, float *block) {
    const int first = strip->term == 0, last = strip->term + TERMS >= p->a.columns, relu = last && p->relu;
    const Index down = p->out.down, gate_down = p->gate.down, rows = strip->rows;
    const float *gate = last && p->gate.at ? p->gate.at + strip->row * gate_down + column : NULL;
    float *out = p->out.at + strip->row * down + column, bias[WIDE] ALIGNED = {0}, flip[WIDE] ALIGNED = {0};
    const __m256 zero = _mm256_setzero_ps();
    pack(&p->b, strip->term, least(TERMS, p->b.rows - strip->term), column, width, block);
    if (first && p->bias.at) pack(&p->bias, 0, 1, column, width, bias);
    if (gate && p->flip.at) pack(&p->flip, 0, 1, column, width, flip);
    for (float *f = flip; f < flip + width; f += LANES) /* as masks */
        _mm256_store_ps(f, _mm256_cmp_ps(_mm256_load_ps(f), zero, _CMP_NEQ_UQ));
    for (Index i = 0; i < rows; i++, out += down) {
        for (int line = 0; line < width; line += 16) __builtin_prefetch(out + 2 * down + line);
        if (!strip->bits[i] && !first && !last) continue;
        __m256 sums[WIDE / LANES];
        EACH(v, width) sums[v] = _mm256_loadu_ps((first ? bias : out) + v * LANES);
        if (first && p->times.at) {
            const __m256 times = _mm256_broadcast_ss(p->times.at + (strip->row + i) * p->times.across);
            EACH(v, width) sums[v] = _mm256_mul_ps(sums[v], times);
        }
        for (uint64_t bits = strip->bits[i]; bits; bits &= bits - 1) {
            const uint64_t k = _tzcnt_u64(bits);
            const __m256 factor = _mm256_broadcast_ss(strip->factors + i * TERMS + k);
            const float *term = block + k * width;
            __asm__("" : "+r"(term)); /* keeps the address in one register, for all the loads */
            EACH(v, width) sums[v] = _mm256_fmadd_ps(factor, _mm256_load_ps(term + v * LANES), sums[v]);
        }
        if (relu) EACH(v, width) sums[v] = _mm256_max_ps(zero, sums[v]); /* in this order NaN stays */
        if (gate) EACH(v, width) {
            const __m256 open = _mm256_cmp_ps(_mm256_loadu_ps(gate + i * gate_down + v * LANES), zero, _CMP_NLE_UQ);
            sums[v] = _mm256_and_ps(sums[v], _mm256_xor_ps(open, _mm256_load_ps(flip + v * LANES)));
        }
        EACH(v, width) _mm256_storeu_ps(out + v * LANES, sums[v]);
    }
}

/* The least number of columns from `columns` on that wide and narrow blocks make up. */
static Index whole_blocks(Index columns) {
    const Index step = WIDE - NARROW;
    return columns < NARROW ? NARROW : (columns + step - 1) / step * step;
}

/* The product, for a result that lies row by row and is of whole blocks. */
AVX2 static void multiply(const Product *p) {
    const Index end = p->out.columns;
    Strip s;
    float block[TERMS * WIDE] ALIGNED;
    for (s.row = 0; s.row < p->a.rows; s.row += ROWS) {
        s.rows = least(ROWS, p->a.rows - s.row);
        for (s.term = 0; s.term == 0 || s.term < p->a.columns; s.term += TERMS) {
            pack(&p->a, s.row, s.rows, s.term, TERMS, s.factors);
            for (Index i = 0; i < s.rows; i++) s.bits[i] = not_zero(s.factors + i * TERMS);
            Index at = 0;
            for (; end - at >= WIDE && end - at != 2 * NARROW; at += WIDE) add_block(p, &s, at, WIDE, block);
            for (; at < end; at += NARROW) add_block(p, &s, at, NARROW, block);
        }
    }
}

/* The product for any other result: it is made aside, and copied. -1 without memory for that. */
AVX2 static int multiply_aside(Product p) {
    const Matrix to = p.out, gate = p.gate;
    const Index width = whole_blocks(to.columns);
    float *made = aligned_alloc(64, (to.rows + 1) * width * sizeof(float));
    if (!made) return -1;
    p.out = (Matrix){made, to.rows, width, width, 1}, p.gate.at = NULL;
    multiply(&p);
    for (Index i = 0; gate.at && i < to.rows; i++)
        for (Index j = 0; j < to.columns; j++) {
            const int flipped = p.flip.at && p.flip.at[j * p.flip.across] != 0;
            if ((gate.at[i * gate.down + j] <= 0) != flipped) made[i * width + j] = 0;
        }
    const Index turned = to.down == 1 && to.columns % LANES == 0 ? to.rows - to.rows % LANES : 0;
    for (Index j = 0; j < to.columns; j += LANES)
        for (Index i = 0; i < turned; i += LANES)
            transpose(made + i * width + j, width, to.at + j * to.across + i, to.across);
    for (Index i = turned; i < to.rows; i++)
        for (Index j = 0; j < to.columns; j++) to.at[i * to.down + j * to.across] = made[i * width + j];
    free(made);
    return 0;
}

/* -- Python ---------------------------------------------------------------------------------------------------- */

/* Take hold of an array of float32; one of one dimension is a row. -1 with an exception if it is something else. */
static int matrix_of(PyObject *array, int dimensions, int flags, Py_buffer *view, Matrix *m) {
    const Index size = sizeof(float), last = dimensions - 1;
    if (PyObject_GetBuffer(array, view, flags) < 0) return -1;
    if (view->ndim != dimensions || strcmp(view->format, "f") || (view->strides[0] | view->strides[last]) % size) {
        PyErr_Format(PyExc_TypeError, "product: wanted is an array of float32 with %d dimensions", dimensions);
        return -1;
    }
    *m = (Matrix){view->buf, last ? view->shape[0] : 1, view->shape[last]};
    m->down = view->strides[0] / size, m->across = view->strides[last] / size;
    return 0;
}

static int by_rows(const Matrix *m) { return m->across == 1 || m->columns < 2; }

/* -1 with an exception unless shapes and layouts are such that nothing beyond the arrays is touched. */
static int check(const Product *p) {
    const Matrix *out = &p->out, *gate = &p->gate;
    const char *wrong = NULL;
    if (p->a.columns != p->b.rows || out->rows != p->a.rows || out->columns != p->b.columns)
        wrong = "wanted are a [M, K], b [K, N] and out [M, N]";
    else if ((p->bias.at && p->bias.columns != out->columns) || (p->flip.at && p->flip.columns != out->columns))
        wrong = "bias and flip must be [N]";
    else if (p->times.at && p->times.columns != out->rows)
        wrong = "times must be [M]";
    else if (gate->at && (gate->rows != out->rows || gate->columns != out->columns || !by_rows(gate)))
        wrong = "gate must be [M, N], row by row";
    if (wrong) PyErr_Format(PyExc_ValueError, "product: %s", wrong);
    return wrong ? -1 : 0;
}

static PyObject *product(PyObject *Py_UNUSED(module), PyObject *args, PyObject *keywords) {
    enum { A, B, OUT, GATE, BIAS, TIMES, FLIP, ARRAYS };
    static char *names[] = {"a", "b", "out", "gate", "bias", "times", "flip", "relu", NULL};
    PyObject *given[ARRAYS] = {NULL};
    Py_buffer views[ARRAYS] = {0};
    Product p = {0};
    Matrix *matrices[ARRAYS] = {&p.a, &p.b, &p.out, &p.gate, &p.bias, &p.times, &p.flip};
    int failed = !PyArg_ParseTupleAndKeywords(
        args, keywords, "OOO|$OOOOp", names, given + A, given + B, given + OUT, given + GATE, given + BIAS,
        given + TIMES, given + FLIP, &p.relu
    );
    for (int i = 0; !failed && i < ARRAYS; i++) {
        const int dimensions = i < BIAS ? 2 : 1, flags = i == OUT ? PyBUF_RECORDS : PyBUF_RECORDS_RO;
        if (given[i]) failed = matrix_of(given[i], dimensions, flags, views + i, matrices[i]);
    }
    if (!failed && !(failed = check(&p))) {
        Py_BEGIN_ALLOW_THREADS
        if (by_rows(&p.out) && p.out.columns == whole_blocks(p.out.columns)) multiply(&p);
        else failed = multiply_aside(p);
        Py_END_ALLOW_THREADS
        if (failed) PyErr_NoMemory();
    }
    for (int i = 0; i < ARRAYS; i++) PyBuffer_Release(views + i);
    return failed ? NULL : Py_NewRef(given[OUT]);
}

static PyMethodDef functions[] = {
    {"product", (PyCFunction)(void (*)(void))product, METH_VARARGS | METH_KEYWORDS, "See _sparse.pyi."},
    {NULL},
};

static struct PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "_sparse", .m_methods = functions};

PyMODINIT_FUNC PyInit__sparse(void) {
    if (__builtin_cpu_supports("avx2") && __builtin_cpu_supports("fma") && __builtin_cpu_supports("bmi"))
        return PyModule_Create(&definition);
    PyErr_SetString(PyExc_ImportError, "the processor has no AVX2");
    return NULL;
}
