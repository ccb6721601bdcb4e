"""Answers HTTP on the port in its first argument. With a second port, it is a proxy for the server there.

Files in the allocation's directory break it. With "not-alive", a request for /alive gets 503, and with "not-ready", any
other request does. With "crash", the server exits.
With "deaf-proxy", the stand-in for a Connect proxy keeps running, but stops listening.
"""
import os
import socket
import sys
import threading
import time


def ask_upstream(request):
    with socket.create_connection(("127.0.0.1", int(sys.argv[2]))) as upstream:
        upstream.sendall(request)
        return upstream.recv(4096)


def answer(connection):
    with connection:
        request = connection.recv(4096)
        if request and len(sys.argv) > 2:
            connection.sendall(ask_upstream(request))
        elif request:
            is_broken = os.path.exists("not-alive" if request.split()[1] == b"/alive" else "not-ready")
            status = "503 Unavailable" if is_broken else "200 OK"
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
