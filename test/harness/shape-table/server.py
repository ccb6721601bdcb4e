"""Answers HTTP on the port in its argument. Files in the allocation's directory break it.

With the file "not-ready", a request for /ready gets 503, and likewise for other paths. With "crash", the server exits.
With "deaf-proxy", the stand-in for a Connect proxy keeps running, but stops listening.
"""
import os
import socket
import sys
import threading
import time


def answer(connection):
    with connection:
        request = connection.recv(4096).decode().split()
        if request:
            status = "503 Unavailable" if os.path.exists(f"not-{request[1][1:]}") else "200 OK"
            connection.sendall(f"HTTP/1.0 {status}\r\nContent-Length: 0\r\n\r\n".encode())


os.chdir(os.environ["NOMAD_ALLOC_DIR"])
is_proxy = os.environ["NOMAD_TASK_NAME"].startswith("connect-proxy")
listener = socket.create_server(("", int(sys.argv[1])))
listener.settimeout(2)
while not os.path.exists("crash"):
    if is_proxy and os.path.exists("deaf-proxy"):
        listener.close()
        time.sleep(86400)
    try:
        # A TCP check of Nomad sends nothing, and can leave its connection open.
        threading.Thread(target=answer, args=[listener.accept()[0]], daemon=True).start()
    except socket.timeout:
        pass
sys.exit(1)
