"""service.py NAME PORT [DELAY]: a web service for generated groups, which listens after DELAY seconds.

Files in /run/chaos make it misbehave: with NAME.sick it answers 503, and with NAME.broken it does not start.
It records each start, and each stop by SIGTERM, in /var/log/NAME.runs.
"""

import contextlib
import os
import signal
import socket
import sys
import time


def record(name: str, event: str) -> None:
    with open(f"/var/log/{name}.runs", "a", encoding="ascii") as log:
        print(event, file=log)


def stop(name: str) -> None:
    record(name, "stopped")
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.raise_signal(signal.SIGTERM)


def main(name: str, port: str, delay: str = "0") -> None:
    if os.path.exists(f"/run/chaos/{name}.broken"):
        sys.exit(f"cannot connect to postgres://app:{os.environ.get('DB_PASSWORD', '')}@db/app")
    signal.signal(signal.SIGTERM, lambda *_: stop(name))
    record(name, "started")
    time.sleep(float(delay))
    # Every instance binds the same name in a directory of its own, as the monitors of podman's containers do.
    os.makedirs(f"/run/service/{name}", exist_ok=True)
    os.chdir(f"/run/service/{name}")
    with contextlib.suppress(FileNotFoundError):
        os.unlink("control")
    control = socket.socket(socket.AF_UNIX)
    control.bind("control")
    control.listen()
    listener = socket.create_server(("", int(port)))
    while True:
        connection, _ = listener.accept()
        with connection, contextlib.suppress(OSError):
            connection.settimeout(0.2)
            connection.recv(4096)
            status = b"503 Sick" if os.path.exists(f"/run/chaos/{name}.sick") else b"200 OK"
            connection.sendall(b"HTTP/1.0 " + status + b"\r\ncontent-length: 0\r\n\r\n")


main(*sys.argv[1:])
