"""The process of a second simulation; see `elsewhere.py`."""

from slipstream.envs.families.traffic import make
from slipstream.envs.families.traffic.elsewhere import serve

if __name__ == "__main__":
    serve(make)
