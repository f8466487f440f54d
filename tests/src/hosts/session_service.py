"""session_service.py PORT [PREFIX]: echoes TCP streams, and appends a byte to PREFIX.SERVER every 10 ms."""

import os
import socket
import sys
import threading
import time


def tick(path):
    with open(path, "ab", buffering=0) as file:
        while True:
            file.write(b".")
            time.sleep(0.01)


def echo(client):
    with client:
        while data := client.recv(4096):
            client.sendall(data)


listener = socket.create_server(("0.0.0.0", int(sys.argv[1])))
if len(sys.argv) > 2:
    threading.Thread(target=tick, args=[f"{sys.argv[2]}.{os.environ['TASUKI_SERVER']}"]).start()
while True:
    threading.Thread(target=echo, args=[listener.accept()[0]]).start()
