"""Seven simulators that others have published, each with its authors' controller."""
