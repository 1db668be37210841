"""Monitoring: metrics, TensorBoard, the log, the terminal, RAM and CPU."""
