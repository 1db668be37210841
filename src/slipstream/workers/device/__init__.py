"""The one process that owns a device, and both acts and learns there.

Actors only step environments. They post each new frame in shared memory, and a thread of this process
(`server.py`) answers all that are waiting with one forward pass. The frames stay on the device (`frames.py`), where the
main thread learns from them (`resident_updater.py`). Both run as CUDA graphs (`graphs.py`) on streams of their own
(`lanes.py`), and whole versions of the weights pass from one to the other (`versions.py`). Batches that the host must
prepare, such as those of a replay buffer, take `eager_updater.py`.
"""
