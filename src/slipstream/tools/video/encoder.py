"""Streaming of frames to an `.mp4` or `.gif` file, so that a video may have any length.

The file has a temporary name until it is complete.
"""

from __future__ import annotations

import importlib
import os
from collections.abc import Generator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.errors import ConfigError, RunFailed
from slipstream.rollout import Array
from slipstream.system.files import replace_path
from slipstream.system.outputs import SIGNATURE, check_output

FASTEST_GIF = 50.0  # frames a second: browsers show shorter delays than 0.02 s as 0.1 s
FAILURE = "ffmpeg could not write the video"
CAUSE = "ffmpeg has printed the cause, such as a full disk, to stderr"
# A palette per frame, so that encoding need not wait for the last frame.
PALETTE = "split[a][b];[a]palettegen=stats_mode=single[p];[b][p]paletteuse=new=1:dither=none"
COMMON_OPTIONS: dict[str, Any] = {"quality": None, "macro_block_size": 1, "ffmpeg_log_level": "error"}
COMMENT = ("-metadata", f"comment={SIGNATURE.decode()}")
KINDS: dict[str, dict[str, Any]] = {  # how ffmpeg writes each suffix; every browser plays them
    ".mp4": {"codec": "libx264", "output_params": ["-crf", "20", "-movflags", "+faststart", *COMMENT]},
    ".gif": {"codec": "gif", "pix_fmt_out": "pal8", "output_params": ["-vf", PALETTE, "-gifflags", "-transdiff"]},
}


def check(out: Path | None) -> None:
    """Reject an output path that cannot be written, before any episode is played. None is the default path.

    Raises:
        ConfigError: another suffix, a missing extra, or a file that is no video of Slipstream's.
    """
    if out is not None and out.suffix.lower() not in KINDS:
        raise ConfigError(f"out: {out} ends in neither {' nor '.join(KINDS)}")
    try:
        importlib.import_module("imageio_ffmpeg")
    except ImportError:
        raise ConfigError("a video needs imageio_ffmpeg: pip install 'slipstream-rl[video]'") from None
    if out is not None:
        check_output("out", out, SIGNATURE)


@contextmanager
def open_video(out: Path, fps: float) -> Iterator[Film]:
    """A writer of frames; the file gets its name at the end, and is removed on failure.

    Raises:
        ConfigError: its directory cannot be made.
        RunFailed: it cannot be written.
    """
    try:
        out.parent.mkdir(parents=True, exist_ok=True)
    except (FileExistsError, NotADirectoryError) as e:
        raise ConfigError(f"out: cannot make {out.parent}: {e.strerror}") from None
    temporary = out.with_name(f".{out.stem}.{os.getpid()}{out.suffix.lower()}")
    film = Film(temporary, fps)
    try:
        yield film
        if film.frames:
            film.finish()
            replace_path(temporary, out)
    finally:
        film.close()
        temporary.unlink(missing_ok=True)


class Film:
    """A pipe of frames through ffmpeg to a file."""

    def __init__(self, path: Path, fps: float) -> None:
        self.path = path.resolve()  # ffmpeg takes the beginning of `a:b.mp4` for a protocol
        self.fps = fps
        self.frames = 0
        self.shape: tuple[int, ...] = ()
        self.writer: Generator[None, bytes | None, None] | None = None

    def add(self, frame: Array) -> None:
        """Encode one frame, uint8 `[height, width, 3]`."""
        import imageio_ffmpeg

        if self.path.suffix == ".mp4":  # H.264 needs even sizes, and the library would scale the image
            frame = np.pad(frame, ((0, frame.shape[0] % 2), (0, frame.shape[1] % 2), (0, 0)), "edge")
        self.shape = self.shape or frame.shape
        if frame.shape != self.shape:
            raise RunFailed(f"the environment's images changed their size from {self.shape} to {frame.shape}")
        try:
            if self.writer is None:
                options = COMMON_OPTIONS | KINDS[self.path.suffix]
                self.writer = imageio_ffmpeg.write_frames(self.path, frame.shape[1::-1], fps=self.fps, **options)
                self.writer.send(None)
            self.writer.send(frame.tobytes())
        except RuntimeError as e:
            raise ConfigError(f"a video needs ffmpeg: {e}") from None
        except OSError as e:
            raise RunFailed(f"{FAILURE}: {str(e).splitlines()[0]}; {CAUSE}") from None
        self.frames += 1

    def finish(self) -> None:
        """Flush the encoder, and read the file back, since the library ignores ffmpeg's exit code."""
        import imageio_ffmpeg

        self.close()
        if self.path.suffix == ".gif":
            self._sign_gif()
        frames = 0
        with suppress(OSError, RuntimeError):  # it is no video
            # Unlike `count_frames_and_secs`, this leaves the terminal's input alone.
            reader = imageio_ffmpeg.read_frames(self.path, "gray", bits_per_pixel=8)
            frames = sum(isinstance(item, bytes) for item in reader)
        if frames < self.frames:
            raise RunFailed(f"{FAILURE}: it has {frames:,} of {self.frames:,} frames; {CAUSE}")

    def _sign_gif(self) -> None:
        """Put a comment before the file's trailer, as ffmpeg writes none in this format."""
        with suppress(OSError), self.path.open("r+b") as file:  # reading it back reports a file that has failed
            file.seek(-1, os.SEEK_END)
            if file.read(1) == b";":
                file.seek(-1, os.SEEK_END)
                file.write(b"\x21\xfe" + bytes([len(SIGNATURE)]) + SIGNATURE + b"\x00;")

    def close(self) -> None:
        """End ffmpeg, in whatever state it is."""
        if self.writer is not None:
            self.writer.close()
