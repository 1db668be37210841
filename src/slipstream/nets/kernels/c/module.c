/* The extension module: lists the kernels of each instruction set, and checks a call's arrays against their shapes. */
#include <pyconfig.h>
#ifndef Py_GIL_DISABLED /* a free-threaded Python has another ABI */
#define Py_LIMITED_API 0x030B0000
#endif
#include <Python.h>

#include "kernel.h"

#include "cpu.h"
#include "environments.h"

extern const Kernel portable_kernels[], avx2_kernels[], avx512_kernels[];

enum { MOST_SLOTS = 48, MOST_ARRAYS = 20, MOST_AXES = 4 };
enum { LONG_CALL = 1 << 14 }; /* bytes of arrays from which the GIL is released */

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
    if (!strcmp(set, "avx2") && cpu.has_avx2) return avx2_kernels;
    if (!strcmp(set, "avx512") && cpu.has_avx512) return avx512_kernels;
#endif
    return strcmp(set, "portable") ? NULL : portable_kernels;
}

/* Fill an array's slots and its Sizes; returns what is wrong with it, or NULL. */
static const char *take_array(const Parameter *p, const Py_buffer *view, Slot *slot, Slot *slots) {
    const bool matrix = p->type == 'm';
    const char format = view->format[0] != 'l' ? view->format[0] : view->itemsize == 8 ? 'q' : 'i';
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

/* A call whose arrays are held and checked. */
typedef struct {
    const Kernel *kernel;
    Py_ssize_t held, bytes;
    Slot slots[MOST_SLOTS];
    Py_buffer views[MOST_ARRAYS];
} Call;

/* False with an exception if the arguments do not fit. Either way the call is to be released. */
static bool prepare(Call *c, PyObject *self, PyObject *const *arguments, Py_ssize_t count) {
    const Binding *b = (const Binding *)PyBytes_AsString(self);
    const char *name = (c->kernel = b->kernel)->name;
    Slot *slot = memset(c->slots, 0, sizeof c->slots);
    c->held = c->bytes = 0;
    if (count != b->count) return PyErr_Format(PyExc_TypeError, "%s takes %zd arguments", name, b->count);
    FOR(i, count) FOR(axis, b->parameters[i].axes) c->slots[b->parameters[i].extents[axis]].integer = -1;
    for (Py_ssize_t i = 0; i < count; i++) {
        const Parameter *p = b->parameters + i;
        if (p->type == 'I') {
            slot->integer = (Index)PyLong_AsUnsignedLongLongMask(arguments[i]);
            if (slot->integer == -1 && PyErr_Occurred()) return false;
        } else if (p->type == 'D') {
            slot->real = PyFloat_AsDouble(arguments[i]);
            if (slot->real == -1 && PyErr_Occurred()) return false;
        } else if (!p->optional || arguments[i] != Py_None) {
            Py_buffer *view = c->views + c->held;
            if (PyObject_GetBuffer(arguments[i], view, p->writable ? PyBUF_RECORDS : PyBUF_RECORDS_RO)) return false;
            c->held++, c->bytes += view->len;
            const char *wrong = take_array(p, view, slot, c->slots);
            if (wrong) return PyErr_Format(PyExc_ValueError, "%s: argument %zd %s", name, i + 1, wrong);
        }
        slot += p->type == 'm' ? sizeof(Matrix) / sizeof(Slot) : 1;
    }
    for (; slot < c->slots + MOST_SLOTS; slot++) /* Sizes of absent arrays */
        if (slot->integer < 0) slot->integer = 0;
    return true;
}

static void release(Call *c) { FOR(i, c->held) PyBuffer_Release(c->views + i); }

static PyObject *returned(const Call *c, Result result) {
    if (!result.error) return PyFloat_FromDouble(result.value);
    return *result.error ? PyErr_Format(PyExc_ValueError, "%s %s", c->kernel->name, result.error) : PyErr_NoMemory();
}

static PyObject *call(PyObject *self, PyObject *const *arguments, Py_ssize_t count) {
    Call c;
    PyObject *found = NULL;
    if (prepare(&c, self, arguments, count)) {
        PyThreadState *thread = c.bytes >= LONG_CALL ? PyEval_SaveThread() : NULL;
        const Result result = c.kernel->run(c.slots);
        if (thread) PyEval_RestoreThread(thread);
        found = returned(&c, result);
    }
    release(&c);
    return found;
}

static bool prepare_pair(Call *c, PyObject *pair) {
    PyObject *function, *tuple, *arguments[MOST_SLOTS];
    if (!PyArg_ParseTuple(pair, "OO!", &function, &PyTuple_Type, &tuple)) return false;
    if (!PyCFunction_Check(function) || PyCFunction_GetFunction(function) != (PyCFunction)(void (*)(void))call)
        return PyErr_Format(PyExc_TypeError, "a call must be of a kernel");
    const Py_ssize_t count = PyTuple_Size(tuple);
    for (Py_ssize_t i = 0; i < count && i < MOST_SLOTS; i++) arguments[i] = PyTuple_GetItem(tuple, i);
    return prepare(c, PyCFunction_GetSelf(function), arguments, count);
}

/* A list of (kernel, arguments), of which the first `count` are prepared. */
typedef struct {
    Call *each;
    Py_ssize_t count;
} Calls;

/* False with an exception if a call does not fit. Either way the calls are to be released. */
static bool prepare_calls(Calls *calls, PyObject *list) {
    const Py_ssize_t count = PyList_Size(list);
    if (count < 1) return PyErr_Format(PyExc_TypeError, "a list of calls is needed");
    if (!(calls->each = malloc(count * sizeof(Call)))) return PyErr_NoMemory();
    while (calls->count < count) {
        Call *c = calls->each + calls->count;
        c->held = 0;
        if (!prepare_pair(c, PyList_GetItem(list, calls->count++))) return false;
    }
    return true;
}

static void release_calls(Calls *calls) {
    FOR(i, calls->count) release(calls->each + i);
    free(calls->each);
}

/* Make each call once; false with an exception if one fails. */
static bool run_calls(const Calls *calls) {
    FOR(i, calls->count) {
        const Call *c = calls->each + i;
        const Result result = c->kernel->run(c->slots);
        if (result.error) return returned(c, result);
    }
    return true;
}

/* repeat([(kernel, arguments), ...]): make these calls again and again, without the GIL, until a kernel stops */
static PyObject *repeat(PyObject *Py_UNUSED(module), PyObject *list) {
    Calls calls = {0};
    PyObject *found = NULL;
    if (prepare_calls(&calls, list)) {
        const Call *c = calls.each;
        PyThreadState *thread = PyEval_SaveThread();
        Result result;
        while (result = c->kernel->run(c->slots), !result.error && !result.stop)
            c = calls.each + (c - calls.each + 1) % calls.count;
        PyEval_RestoreThread(thread);
        found = returned(c, result);
    }
    release_calls(&calls);
    return found;
}

#include "step_loop.h"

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
        {"declarations", declarations, METH_VARARGS, NULL}, {"bind", bind, METH_VARARGS, NULL},
        {"repeat", repeat, METH_O, NULL}, {"play_steps", play_steps, METH_VARARGS, NULL},
        {"step_environments", (PyCFunction)(void (*)(void))step_environments, METH_FASTCALL, NULL},
        {NULL, NULL, 0, NULL},
    };
    static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "_native", .m_methods = functions};
    detect_cpu_features();
    PyObject *module = find_python_names() ? PyModule_Create(&definition) : NULL;
#ifdef Py_GIL_DISABLED /* the module has no mutable state, and each worker owns the arrays and lists that it passes */
    if (module) PyUnstable_Module_SetGIL(module, Py_MOD_GIL_NOT_USED);
#endif
    return module;
}
