"""Run with the source of a released commit on the path: what that commit makes of stored runs on this machine.

python released.py STORED OUT writes OUT/found.json, and into OUT/NAME a new recording with the options of each run.
"""

import json
import shutil
import sys
from pathlib import Path

import yaml

import slipstream as ss

if __name__ == "__main__":
    stored, out = map(Path, sys.argv[1:])
    found = {"source": ss.__file__}
    for run in sorted(p for p in stored.iterdir() if (p / "config.yaml").exists()):
        copy = shutil.copytree(run, out / f"stored-{run.name}")
        try:
            replays = ss.replay(copy).identical
        except ss.RunFailed:
            replays = False
        found[run.name] = {"replays": replays, "returns": ss.evaluate(copy, episodes=20).returns}
        if not replays:  # this CPU, or these libraries, compute otherwise than those of the stored recording
            options = yaml.safe_load((run / "config.yaml").read_text())
            options.pop("format", None)
            if options.get("teacher"):  # the stored run's controller was a lambda
                options["init"] = lambda obs: [0.0]
            ss.train(options.pop("env"), run=out / run.name, show="none", **options)
    (out / "found.json").write_text(json.dumps(found))
