"""The small policy of a search without gradients: linear, plus some tanh units.

    y = A z + a + C tanh(B z + b)

is one block. The first block reads the context z: the features x outside any table, m - x for each moving average m of
them, and each table's mean row and log(1 + n). It gives the outputs that belong to no row. A table whose rows have
actions has a further block, which reads each row, whether it is present, and the context.

With `net.lags` they are added to feedback on a window, which `lqr` designs (`feedback.py`).
With `net.base` these outputs are a correction, which is added to those of a frozen network.
"""
