/* Many steps of a batch of Python environments, with kernels before and after each; see envs/core/step_loop.py. */

enum { STEP, KEY, ROW, VALID_STEPS, ACTING_NANOSECONDS, POSITION_WORDS }; /* `position` */
enum { TERMINATED, TRUNCATED, VALID, STARTS, FLAG_ROWS };                 /* `flags` */
enum { OBSERVATIONS, REWARDS, FLAGS, ENDED, INFO_SUMS, POSITION, LOOP_ARRAYS };
enum { MOST_INFO_KEYS = 64 };

typedef struct {
    PyObject *envs, *histories, *info_keys, *draw_key, *decode, *begin_episode, *store_mask, *heartbeat;
    Py_ssize_t max_history, rows;
    Py_buffer arrays[LOOP_ARRAYS];
    double last_beat;
} Loop;

/* Read a Python or NumPy scalar that is a real number; false for anything else. */
static bool read_scalar(PyObject *value, double *number) {
    if (!PyFloat_Check(value) && !PyLong_Check(value) && PyObject_IsInstance(value, scalar_types) != 1) return false;
    *number = PyFloat_AsDouble(value);
    return *number != -1 || !PyErr_Occurred();
}

/* The same for such a scalar, or an array of one. */
static bool read_number(PyObject *value, double *number) {
    if ((PyObject *)Py_TYPE(value) != array_type) return read_scalar(value, number);
    Py_buffer view;
    if (PyObject_GetBuffer(value, &view, PyBUF_RECORDS_RO)) return false;
    const bool is_one_number = view.len == view.itemsize && strchr("?bBhHiIlLqQefd", view.format[0]);
    PyBuffer_Release(&view);
    PyObject *item = is_one_number ? PyObject_CallMethodObjArgs(value, item_name, NULL) : NULL;
    const bool is_read = item && read_scalar(item, number);
    Py_XDECREF(item);
    return is_read;
}

/* Whether `Infos.add` passes over this value. */
static bool is_no_metric(PyObject *value) {
    if (value == Py_None || PyUnicode_Check(value) || PyList_Check(value) || PyTuple_Check(value)) return true;
    Py_buffer view;
    if ((PyObject *)Py_TYPE(value) != array_type || PyObject_GetBuffer(value, &view, PyBUF_STRIDES)) return false;
    const bool is_one_number = view.len == view.itemsize;
    PyBuffer_Release(&view);
    return !is_one_number;
}

/* Add an `info` to the sums and counts of its keys; false, and nothing is added, if it has any other entry. */
static bool add_info(Loop *loop, PyObject *info) {
    double numbers[MOST_INFO_KEYS], *sums = loop->arrays[INFO_SUMS].buf;
    Py_ssize_t places[MOST_INFO_KEYS], count = 0, at = 0;
    PyObject *key, *value;
    while (PyDict_Next(info, &at, &key, &value)) {
        PyObject *place = PyUnicode_CheckExact(key) ? PyDict_GetItemWithError(loop->info_keys, key) : NULL;
        if (!place || count == MOST_INFO_KEYS) return false;
        places[count] = PyLong_AsSsize_t(place);
        if (places[count] < 0 || places[count] >= MOST_INFO_KEYS) return false;
        if (read_number(value, numbers + count)) count += isfinite(numbers[count]) != 0;
        else if (PyErr_Occurred() || !is_no_metric(value)) return false;
    }
    FOR(i, count) sums[2 * places[i]] += numbers[i], sums[2 * places[i] + 1] += 1;
    return true;
}

static void set_row(Loop *loop, Py_ssize_t row, double reward, bool terminated, bool truncated, bool starts) {
    bool *flags = (bool *)loop->arrays[FLAGS].buf + row;
    ((double *)loop->arrays[REWARDS].buf)[row] = reward;
    flags[TERMINATED * loop->rows] = terminated;
    flags[TRUNCATED * loop->rows] = truncated;
    flags[VALID * loop->rows] = !starts;
    flags[STARTS * loop->rows] = starts;
    ((bool *)loop->arrays[ENDED].buf)[row] = terminated || truncated;
}

/* Store the result of an environment's step; false if Python has to read it. */
static bool store_result(Loop *loop, Py_ssize_t row, PyObject *result) {
    if (!PyTuple_CheckExact(result) || PyTuple_Size(result) != 5) return false;
    PyObject *info = PyTuple_GetItem(result, 4);
    double reward;
    if (!PyDict_CheckExact(info) || !read_number(PyTuple_GetItem(result, 1), &reward)) return false;
    const int terminated = PyObject_IsTrue(PyTuple_GetItem(result, 2));
    const int truncated = terminated < 0 ? -1 : PyObject_IsTrue(PyTuple_GetItem(result, 3));
    if (truncated < 0) return false;
    if ((terminated || truncated) && (loop->begin_episode == Py_None || PyDict_Size(info))) return false;
    if (!store_observation(PyTuple_GetItem(result, 0), loop->arrays + OBSERVATIONS, row)) return false;
    if (loop->store_mask != Py_None) {
        PyObject *none = PyObject_CallFunction(loop->store_mask, "nOOi", row, Py_None, info, terminated || truncated);
        if (!none) return false;
        Py_DECREF(none);
    }
    if (!add_info(loop, info)) return false;
    set_row(loop, row, reward, terminated, truncated, false);
    return true;
}

static bool send_heartbeat(Loop *loop) {
    const double now = read_clock();
    if (now - loop->last_beat < HEARTBEAT_SECONDS) return true;
    loop->last_beat = now;
    PyObject *none = PyObject_CallNoArgs(loop->heartbeat);
    Py_XDECREF(none);
    return none;
}

/* Step or reset each environment. Returns None after the last, or else what `play_steps` returns. */
static PyObject *play_rows(Loop *loop, PyObject *actions, PyObject *kept) {
    int64_t *position = loop->arrays[POSITION].buf;
    for (Py_ssize_t row = 0; row < loop->rows; row++) {
        position[ROW] = row;
        if (!send_heartbeat(loop)) return NULL;
        if (((bool *)loop->arrays[ENDED].buf)[row]) {
            if (loop->begin_episode == Py_None) return PyTuple_New(0);
            PyObject *is_plain = PyObject_CallFunction(loop->begin_episode, "n", row);
            if (!is_plain) return NULL;
            const bool goes_on = is_plain == Py_True;
            Py_DECREF(is_plain);
            set_row(loop, row, 0, false, false, true);
            if (goes_on) continue;
            position[ROW] = row + 1;
            return PyTuple_New(0);
        }
        PyObject *result = step_row(loop->envs, actions, kept, loop->histories, loop->max_history, row);
        if (!result) return NULL;
        if (!store_result(loop, row, result)) {
            /* Python reads the result again, and meets the same error; a KeyboardInterrupt would not come again. */
            if (PyErr_Occurred() && !PyErr_ExceptionMatches(PyExc_Exception)) return Py_DECREF(result), NULL;
            PyErr_Clear();
            return Py_BuildValue("(N)", result);
        }
        Py_DECREF(result);
        position[VALID_STEPS]++;
    }
    position[ROW] = -1;
    return Py_NewRef(Py_None);
}

static PyObject *play_step(Loop *loop, Calls *before, Calls *after) {
    int64_t *position = loop->arrays[POSITION].buf;
    if (loop->draw_key != Py_None) {
        PyObject *key = PyObject_CallNoArgs(loop->draw_key);
        if (!key) return NULL;
        position[KEY] = (int64_t)PyLong_AsUnsignedLongLongMask(key);
        Py_DECREF(key);
        if (PyErr_Occurred()) return NULL;
    }
    const double begun = read_clock();
    const bool has_acted = run_calls(before);
    position[ACTING_NANOSECONDS] += (int64_t)(1e9 * (read_clock() - begun));
    PyObject *actions = has_acted ? PyObject_CallNoArgs(loop->decode) : NULL;
    if (!actions) return NULL;
    PyObject *kept = keep_actions(actions, loop->max_history);
    PyObject *outcome = kept ? play_rows(loop, actions, kept) : NULL;
    Py_XDECREF(kept);
    Py_DECREF(actions);
    if (outcome == Py_None && !run_calls(after)) Py_CLEAR(outcome);
    return outcome;
}

/* Whether the arrays have the types and the sizes that the loop reads and writes. */
static bool check_loop_arrays(Loop *loop) {
    const Py_buffer *arrays = loop->arrays;
    const Py_ssize_t rows = loop->rows = arrays[OBSERVATIONS].ndim ? arrays[OBSERVATIONS].shape[0] : 0;
    const Py_ssize_t items[] = {4, 8, 1, 1, 8, 8};
    const Py_ssize_t counts[] = {0, rows, FLAG_ROWS * rows, rows, 2 * MOST_INFO_KEYS, POSITION_WORDS};
    bool fits = rows > 0;
    FOR(i, LOOP_ARRAYS) {
        fits = fits && arrays[i].itemsize == items[i] && (uintptr_t)arrays[i].buf % items[i] == 0;
        fits = fits && (i == OBSERVATIONS || arrays[i].len == counts[i] * items[i]);
    }
    if (!fits) PyErr_Format(PyExc_ValueError, "play_steps: an array has another dtype or size");
    return fits;
}

/* play_steps(before, after, arrays, envs, histories, max_history, info_keys, draw_key, decode, begin_episode,
 *            store_mask, heartbeat, end, seconds)
 *
 * Plays from step `position[STEP]` until step `end`, or for `seconds`, and then returns None. Otherwise Python has to
 * finish that step from `position[ROW]` on: a tuple is returned, with that row's result if it has been stepped, or that
 * row's exception is raised. The row is -1 outside the environments.
 */
static PyObject *play_steps(PyObject *Py_UNUSED(module), PyObject *arguments) {
    Loop loop;
    PyObject *lists[2], *arrays, *outcome = NULL;
    Py_ssize_t end, held = 0;
    double seconds;
    if (!PyArg_ParseTuple(arguments, "OOO!OOnO!OOOOOnd", lists, lists + 1, &PyTuple_Type, &arrays, &loop.envs,
                          &loop.histories, &loop.max_history, &PyDict_Type, &loop.info_keys, &loop.draw_key,
                          &loop.decode, &loop.begin_episode, &loop.store_mask, &loop.heartbeat, &end, &seconds))
        return NULL;
    for (PyObject *array; held < LOOP_ARRAYS && (array = PyTuple_GetItem(arrays, held)); held++)
        if (PyObject_GetBuffer(array, loop.arrays + held, PyBUF_CONTIG)) break;
    Calls before = {0}, after = {0};
    if (held == LOOP_ARRAYS && check_loop_arrays(&loop) && prepare_calls(&before, lists[0]) &&
        prepare_calls(&after, lists[1])) {
        int64_t *position = loop.arrays[POSITION].buf;
        const double deadline = (loop.last_beat = read_clock()) + seconds;
        position[ROW] = -1;
        while ((outcome = play_step(&loop, &before, &after)) == Py_None) {
            if (++position[STEP] >= end || read_clock() > deadline) break;
            Py_CLEAR(outcome);
            if (PyErr_CheckSignals()) break;
        }
    }
    release_calls(&before);
    release_calls(&after);
    FOR(i, held) PyBuffer_Release(loop.arrays + i);
    return outcome;
}
