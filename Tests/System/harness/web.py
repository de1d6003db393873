"""Reading a page of a server on this machine."""

import urllib.request

from .waiting import PATIENCE

WITHOUT_PROXIES = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def get(port, path, host="127.0.0.1"):
    """Returns the body, following redirects. A refused connection and a status from 400 on raise an OSError."""
    with WITHOUT_PROXIES.open(f"http://{host}:{port}{path}", timeout=PATIENCE) as response:
        return response.read()
