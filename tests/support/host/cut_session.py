"""An `exec` command or ProxyCommand that is cut once: `cut_session.py FILE COMMAND...`.

FILE has the number of bytes after which the host's output ends. It is deleted when that happens.
"""

import os
import subprocess
import sys
from pathlib import Path

if __name__ == "__main__":
    armed = Path(sys.argv[1])
    left = int(armed.read_text()) if armed.exists() else sys.maxsize
    session = subprocess.Popen(sys.argv[2:], stdout=subprocess.PIPE)
    while data := os.read(session.stdout.fileno(), 65536):
        is_cut = len(data) > left and armed.exists()
        sys.stdout.buffer.write(data[:left] if is_cut else data)
        sys.stdout.buffer.flush()
        left = max(0, left - len(data))
        if is_cut:
            armed.unlink(missing_ok=True)
            session.kill()
            os.write(2, b"error: unexpected EOF\n")
            os._exit(1)
