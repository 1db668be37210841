"""The text of a CSV file in any of the encodings that spreadsheets save."""

from __future__ import annotations

import codecs

from slipstream.errors import ConfigError


def decode_csv(data: bytes) -> str:
    """Decode the file; raises ConfigError for a workbook."""
    if data.startswith((b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b")):
        raise ConfigError("it is a workbook or an archive; save it as plain CSV, or pass a pandas DataFrame")
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        text = data.decode("utf-16", "replace")
    elif b"\0" in data[:2]:
        text = data.decode("utf-16-le" if data[0] else "utf-16-be", "replace")
    else:
        try:
            text = data.decode("utf-8-sig")
        except UnicodeDecodeError:
            text = data.decode("cp1252", "replace")
    return text.replace("\0", "").replace("\ufeff", "").rstrip("\x1a")
