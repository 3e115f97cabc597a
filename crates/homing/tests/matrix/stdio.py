"""The command of a stdio server: `stdio.py PORT` joins its streams to a server that is loaded.

Loading an SDK takes seconds, and the test opens over a hundred sessions. Each connection still gets
a server with its own state, which ends with this process.
"""

import os
import socket
import sys
import threading


def copy_input(server: socket.socket) -> None:
    while data := os.read(0, 65536):
        server.sendall(data)
    server.shutdown(socket.SHUT_WR)


with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as connection:
    threading.Thread(target=copy_input, args=[connection], daemon=True).start()
    while output := connection.recv(65536):
        sys.stdout.buffer.write(output)
        sys.stdout.buffer.flush()
