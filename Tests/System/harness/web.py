"""Reading a page of a server on this machine."""

import http.client
import os
import socket
import urllib.request

from .waiting import PATIENCE

WITHOUT_PROXIES = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def get(port, path, host="127.0.0.1"):
    """Returns the body, following redirects. A refused connection and a status from 400 on raise an OSError."""
    with WITHOUT_PROXIES.open(f"http://{host}:{port}{path}", timeout=PATIENCE) as response:
        return response.read()


def get_from_socket(file, path):
    """The same from a Unix socket, without redirects."""
    # The address of a socket has at most 107 bytes, which the file's path may exceed.
    descriptor, connection = os.open(file, os.O_PATH), http.client.HTTPConnection("localhost")
    try:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(PATIENCE)
        connection.sock.connect(f"/proc/self/fd/{descriptor}")
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status >= 400:
            raise OSError(f"{path}: {response.status} {response.read()}")
        return response.read()
    except http.client.HTTPException as error:
        raise ConnectionError(error) from error
    finally:
        connection.close()
        os.close(descriptor)
