/* The extension module: lists the kernels of each instruction set, and checks a call's arrays against their shapes. */
#define Py_LIMITED_API 0x030B0000
#include <Python.h>

#include "kernel.h"

extern const Kernel portable_kernels[], avx2_kernels[], avx512_kernels[];

enum { MOST_SLOTS = 64, MOST_AXES = 4, LONG_CALL = 1 << 14 /* bytes of arrays from which the GIL is released */ };

/* One argument, as `library.py` packs it. */
typedef struct {
    char type; /* a format of the buffer protocol; `m`: a strided matrix of floats; `I`: an integer; `D`: a double */
    uint8_t writable, optional, axes;
    uint8_t extents[MOST_AXES]; /* the slot of each axis's Size */
} Parameter;

typedef struct {
    const Kernel *kernel;
    Py_ssize_t count;
    Parameter parameters[MOST_SLOTS];
} Binding;

typedef union {
    void *pointer;
    Index integer;
    double real;
} Slot;

static const Kernel *kernels_of(const char *set) {
#ifdef __x86_64__
    const bool avx2 = __builtin_cpu_supports("avx2") && __builtin_cpu_supports("fma") && __builtin_cpu_supports("bmi");
    if (!strcmp(set, "avx2") && avx2) return avx2_kernels;
    if (!strcmp(set, "avx512") && avx2 && __builtin_cpu_supports("avx512f")) return avx512_kernels;
#endif
    return strcmp(set, "portable") ? NULL : portable_kernels;
}

/* Fill an array's slots and its Sizes; returns what is wrong with it, or NULL. */
static const char *take_array(const Parameter *p, const Py_buffer *view, Slot *slot, Slot *slots) {
    const bool matrix = p->type == 'm';
    const char format = view->format[0] == 'l' && view->itemsize == 8 ? 'q' : view->format[0];
    if (format != (matrix ? 'f' : p->type) || view->format[1]) return "has another dtype";
    if ((uintptr_t)view->buf % view->itemsize) return "is not aligned";
    const int extra = view->ndim - p->axes;
    if (extra < 0 || (matrix && extra)) return "has another number of axes";
    FOR(axis, p->axes) {
        Index extent = view->shape[extra + axis], *known = &slots[p->extents[axis]].integer;
        if (!axis) FOR(i, extra) extent *= view->shape[i];
        if (*known >= 0 && *known != extent) return "has another shape";
        *known = extent;
    }
    slot->pointer = view->buf;
    if (!matrix) return PyBuffer_IsContiguous(view, 'C') ? NULL : "is not contiguous";
    if ((view->strides[0] | view->strides[1]) % view->itemsize) return "is not aligned";
    FOR(axis, 2) {
        slot[1 + axis].integer = view->shape[axis];
        slot[3 + axis].integer = view->strides[axis] / view->itemsize;
    }
    return NULL;
}

static PyObject *call(PyObject *self, PyObject *const *arguments, Py_ssize_t count) {
    const Binding *b = (const Binding *)PyBytes_AsString(self);
    const char *name = b->kernel->name;
    if (count != b->count) return PyErr_Format(PyExc_TypeError, "%s takes %zd arguments", name, b->count);
    Slot slots[MOST_SLOTS] = {0}, *slot = slots;
    Py_buffer views[MOST_SLOTS];
    Py_ssize_t held = 0, bytes = 0;
    FOR(i, count) FOR(axis, b->parameters[i].axes) slots[b->parameters[i].extents[axis]].integer = -1;
    for (Py_ssize_t i = 0; i < count && !PyErr_Occurred(); i++) {
        const Parameter *p = b->parameters + i;
        if (p->type == 'I') {
            slot->integer = (Index)PyLong_AsUnsignedLongLongMask(arguments[i]);
        } else if (p->type == 'D') {
            slot->real = PyFloat_AsDouble(arguments[i]);
        } else if (!p->optional || arguments[i] != Py_None) {
            if (PyObject_GetBuffer(arguments[i], views + held, p->writable ? PyBUF_RECORDS : PyBUF_RECORDS_RO)) break;
            bytes += views[held].len;
            const char *wrong = take_array(p, views + held++, slot, slots);
            if (wrong) PyErr_Format(PyExc_ValueError, "%s: argument %zd %s", name, i + 1, wrong);
        }
        slot += p->type == 'm' ? sizeof(Matrix) / sizeof(Slot) : 1;
    }
    Result result = DONE;
    if (!PyErr_Occurred()) {
        for (; slot < slots + MOST_SLOTS; slot++) /* Sizes of absent arrays */
            if (slot->integer < 0) slot->integer = 0;
        PyThreadState *thread = bytes >= LONG_CALL ? PyEval_SaveThread() : NULL;
        result = b->kernel->run(slots);
        if (thread) PyEval_RestoreThread(thread);
        if (result.error && !*result.error) PyErr_NoMemory();
        else if (result.error) PyErr_Format(PyExc_ValueError, "%s %s", name, result.error);
    }
    FOR(i, held) PyBuffer_Release(views + i);
    return PyErr_Occurred() ? NULL : PyFloat_FromDouble(result.value);
}

/* declarations(set) -> [(name, declaration)], empty if this CPU lacks the instruction set */
static PyObject *declarations(PyObject *Py_UNUSED(module), PyObject *arguments) {
    const char *set;
    if (!PyArg_ParseTuple(arguments, "s", &set)) return NULL;
    PyObject *found = PyList_New(0);
    for (const Kernel *k = kernels_of(set); found && k && k->name; k++) {
        PyObject *pair = Py_BuildValue("ss", k->name, k->declaration);
        if (!pair || PyList_Append(found, pair)) Py_CLEAR(found);
        Py_XDECREF(pair);
    }
    return found;
}

/* bind(set, name, packed parameters) -> the kernel as a function */
static PyObject *bind(PyObject *Py_UNUSED(module), PyObject *arguments) {
    static PyMethodDef definition = {"kernel", (PyCFunction)(void (*)(void))call, METH_FASTCALL, NULL};
    const char *set, *name;
    PyObject *packed;
    if (!PyArg_ParseTuple(arguments, "ssS", &set, &name, &packed)) return NULL;
    Binding b = {kernels_of(set), PyBytes_Size(packed) / sizeof(Parameter), {{0}}};
    while (b.kernel && b.kernel->name && strcmp(b.kernel->name, name)) b.kernel++;
    if (!b.kernel || !b.kernel->name || b.count > MOST_SLOTS)
        return PyErr_Format(PyExc_ValueError, "no kernel %s for %s", name, set);
    memcpy(b.parameters, PyBytes_AsString(packed), b.count * sizeof(Parameter));
    PyObject *self = PyBytes_FromStringAndSize((const char *)&b, sizeof b);
    PyObject *function = self ? PyCFunction_NewEx(&definition, self, NULL) : NULL;
    Py_XDECREF(self);
    return function;
}

PyMODINIT_FUNC PyInit__native(void) {
    static PyMethodDef functions[] = {
        {"declarations", declarations, METH_VARARGS, NULL}, {"bind", bind, METH_VARARGS, NULL}, {NULL, NULL, 0, NULL},
    };
    static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "_native", .m_methods = functions};
    return PyModule_Create(&definition);
}
