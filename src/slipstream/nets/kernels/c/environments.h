/* The loop over uneventful steps of Python environments; `Copies.step` in envs/core/sync_vector.py does the rest. */

static const double HEARTBEAT_SECONDS = 1e-3;
static PyObject *step_name, *copy_name, *item_name;
static PyObject *array_type, *scalar_types; /* numpy.ndarray, and NumPy's real numbers */

static bool find_python_names(void) {
    PyObject *numpy = PyImport_ImportModule("numpy");
    if (!numpy) return false;
    array_type = PyObject_GetAttrString(numpy, "ndarray");
    scalar_types = Py_BuildValue("NNN", PyObject_GetAttrString(numpy, "floating"),
                                 PyObject_GetAttrString(numpy, "integer"), PyObject_GetAttrString(numpy, "bool_"));
    Py_DECREF(numpy);
    step_name = PyUnicode_InternFromString("step");
    copy_name = PyUnicode_InternFromString("copy");
    item_name = PyUnicode_InternFromString("item");
    return array_type && scalar_types && step_name && copy_name && item_name;
}

/* Copy a contiguous array of floats or doubles into a row of `batch`; false for anything else. */
static bool store_observation(PyObject *observation, const Py_buffer *batch, Py_ssize_t row) {
    Py_buffer view;
    if ((PyObject *)Py_TYPE(observation) != array_type) return false;
    if (PyObject_GetBuffer(observation, &view, PyBUF_ND | PyBUF_FORMAT)) return PyErr_Clear(), false;
    const char type = view.format[0];
    bool fits = (type == 'f' || type == 'd') && !view.format[1] && view.ndim == batch->ndim - 1;
    for (int axis = 0; fits && axis < view.ndim; axis++) fits = view.shape[axis] == batch->shape[axis + 1];
    if (fits) {
        const Index count = view.len / view.itemsize;
        float *to = (float *)batch->buf + row * count;
        if (type == 'f') memmove(to, view.buf, view.len);
        else FOR(i, count) to[i] = ((const double *)view.buf)[i];
    }
    PyBuffer_Release(&view);
    return fits;
}

/* Whether a step has returned a float reward, no end of its episode and an empty `info`. */
static bool is_uneventful(PyObject *result) {
    if (!PyTuple_CheckExact(result) || PyTuple_Size(result) != 5) return false;
    PyObject *info = PyTuple_GetItem(result, 4);
    if (!PyDict_CheckExact(info) || PyDict_Size(info) || !PyFloat_Check(PyTuple_GetItem(result, 1))) return false;
    const bool continues = !PyObject_IsTrue(PyTuple_GetItem(result, 2)) && !PyObject_IsTrue(PyTuple_GetItem(result, 3));
    if (!continues) PyErr_Clear(); /* Python reads the flags again */
    return continues;
}

/* Return the actions for the histories: a copy, as an environment may change its action in place. */
static PyObject *keep_actions(PyObject *actions, Py_ssize_t max_history) {
    return max_history ? PyObject_CallMethodObjArgs(actions, copy_name, NULL) : Py_NewRef(actions);
}

/* Add a row of `kept` to its history, and return the result of its environment's step. */
static PyObject *step_row(PyObject *envs, PyObject *actions, PyObject *kept, PyObject *histories,
                          Py_ssize_t max_history, Py_ssize_t row) {
    PyObject *history = PyList_GetItem(histories, row);
    if (!history) return NULL;
    if (PyList_Size(history) < max_history) {
        PyObject *own = PySequence_GetItem(kept, row);
        const bool failed = !own || PyList_Append(history, own);
        Py_XDECREF(own);
        if (failed) return NULL;
    }
    PyObject *env = PySequence_GetItem(envs, row), *action = env ? PySequence_GetItem(actions, row) : NULL;
    PyObject *result = action ? PyObject_CallMethodObjArgs(env, step_name, action, NULL) : NULL;
    Py_XDECREF(action);
    Py_XDECREF(env);
    return result;
}

/* step_environments(envs, actions, histories, max_history, ended, observations, rewards, heartbeat)
 *
 * Steps the environments from row len(rewards) on. An uneventful step goes into `observations` (float32) and the list
 * `rewards`. The first other result is returned. None is returned at a row that has `ended`, and after the last row.
 * The caller sends the heartbeat of the first step.
 */
static PyObject *step_environments(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count) {
    if (count != 8) return PyErr_Format(PyExc_TypeError, "step_environments takes 8 arguments");
    PyObject *envs = arguments[0], *actions = arguments[1], *histories = arguments[2], *ended = arguments[4];
    PyObject *rewards = arguments[6], *heartbeat = arguments[7], *result = NULL;
    const Py_ssize_t max_history = PyLong_AsSsize_t(arguments[3]), first = PyList_Size(rewards);
    Py_buffer batch;
    if (PyErr_Occurred() || PyObject_GetBuffer(arguments[5], &batch, PyBUF_CONTIG)) return NULL;
    const Py_ssize_t rows = batch.ndim && batch.itemsize == sizeof(float) ? batch.shape[0] : 0;
    if (!rows) PyErr_Format(PyExc_ValueError, "step_environments takes rows of float32");
    PyObject *kept = rows ? keep_actions(actions, max_history) : NULL;
    double last_beat = read_clock();
    for (Py_ssize_t row = first; kept && row < rows && PyList_GetItem(ended, row) == Py_False; row++) {
        const double now = read_clock();
        if (now - last_beat > HEARTBEAT_SECONDS) {
            if (!(result = PyObject_CallNoArgs(heartbeat))) break;
            Py_DECREF(result);
            last_beat = now;
        }
        result = step_row(envs, actions, kept, histories, max_history, row);
        if (!result || !is_uneventful(result) || !store_observation(PyTuple_GetItem(result, 0), &batch, row)) break;
        const int failed = PyList_Append(rewards, PyTuple_GetItem(result, 1));
        Py_CLEAR(result);
        if (failed) break;
    }
    Py_XDECREF(kept);
    PyBuffer_Release(&batch);
    return result || PyErr_Occurred() ? result : Py_NewRef(Py_None);
}
