"""Logs in to the trial accounts of `make run` or `varve sync try`, and prints an access token: sync-login.py HOST:PORT USER"""

import base64
import hashlib
import http.client
import json
import secrets
import sys
from urllib.parse import parse_qs, urlencode, urlsplit


def login(server, user):
    app = {"client_id": "example", "redirect_uri": "http://localhost/"}
    verifier = secrets.token_urlsafe(32)
    challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).decode().rstrip("=")
    request = {"response_type": "code", "scope": "sync files", "code_challenge": challenge, "code_challenge_method": "S256"}
    connection = http.client.HTTPConnection(server)
    # In an app the browser opens this page, and the user fills in the form.
    connection.request("POST", f"/accounts/oauth/authorize?{urlencode(app | request)}", urlencode({"user": user}))
    response = connection.getresponse()
    response.read()
    code = parse_qs(urlsplit(response.headers["Location"]).query)["code"][0]
    grant = {"grant_type": "authorization_code", "code": code, "code_verifier": verifier}
    connection.request("POST", "/accounts/oauth/token", urlencode(app | grant))
    return json.load(connection.getresponse())["access_token"]


print(login(*sys.argv[1:]))
