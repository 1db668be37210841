"""`slipstream watch`: a trained policy's episodes, as a video or in a window."""
