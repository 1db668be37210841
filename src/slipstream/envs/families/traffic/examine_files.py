"""A program that loads a scenario by SUMO's arguments and prints its times as JSON. A damaged network can crash it."""

import json
import sys

if __name__ == "__main__":
    del sys.path[0]  # this package's modules must not hide those that libsumo imports
    import libsumo

    try:
        libsumo.start(["sumo", *sys.argv[1:]])
        simulation = libsumo.simulation
        begin, end, first = simulation.getTime(), simulation.getEndTime(), None
        while first is None and simulation.getMinExpectedNumber() and not 0 <= end <= simulation.getTime():
            now = simulation.getTime()
            libsumo.simulationStep()
            if libsumo.vehicle.getIDCount() or libsumo.person.getIDList():
                first = now
        found = {
            "begin": begin,
            "end": end,
            "first_departure": first,
            "step": simulation.getDeltaT(),
            "scale": simulation.getScale(),
            "mesoscopic": simulation.getOption("mesosim") == "true",
        }
        libsumo.close()
    except (libsumo.TraCIException, libsumo.FatalTraCIError) as e:
        sys.exit("Quitting" if str(e) == "Process Error" else f"Error: {e}")  # then SUMO has printed the cause
    print(f"\n{json.dumps(found)}")
