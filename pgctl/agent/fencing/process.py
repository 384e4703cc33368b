"""The fence's program: `python -I -S .../fencing/process.py RUN_DIR DATA_DIR`, as the user of the server.

The code is in `guard`. Python compiles a main program at each start and the process keeps the memory for that, while a
module loads from its bytecode file. Agents recognize a fence by this command line.
"""

import sys

if __name__ == "__main__":
    sys.path.append(__file__.rpartition("/pgctl/")[0])  # last, so that nothing here shadows the standard library
    from pgctl.agent.fencing import guard

    sys.exit(guard.main(sys.argv[1:]))
