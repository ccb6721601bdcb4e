"""Answers HTTP on the port in its argument. Files in the allocation's directory break it.

With the file "not-ready", a request for /ready gets 503, and likewise for other paths. With "crash", the server exits.
With "deaf-proxy", the stand-in for a Connect proxy keeps running, but stops listening.
"""
import os
import socket
import sys
import time

os.chdir(os.environ["NOMAD_ALLOC_DIR"])
is_proxy = os.environ["NOMAD_TASK_NAME"].startswith("connect-proxy")
listener = socket.create_server(("", int(sys.argv[1])))
listener.settimeout(2)
while not os.path.exists("crash"):
    if is_proxy and os.path.exists("deaf-proxy"):
        listener.close()
        time.sleep(86400)
    try:
        with listener.accept()[0] as connection:
            path = connection.recv(4096).split()[1].decode()
            status = "503 Unavailable" if os.path.exists(f"not-{path[1:]}") else "200 OK"
            connection.sendall(f"HTTP/1.0 {status}\r\nContent-Length: 0\r\n\r\n".encode())
    except (OSError, IndexError):
        pass  # No request came in time, or a TCP check sent nothing.
sys.exit(1)
