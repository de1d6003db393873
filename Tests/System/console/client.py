"""A client of the console that follows links and submits forms as a browser without JavaScript does."""

import dataclasses
import http.client
import http.cookies
import re
import ssl
import urllib.parse
from html.parser import HTMLParser

from ..harness import PATIENCE

INLINE_ELEMENTS = {"a", "code", "mark", "span", "strong", "time"}


def url(node, path="/"):
    return f"http://{node.admin_host}:{node.admin_port}{path}"


def admit(page, node):
    """Signs a browser in as the owner, unless the browser has a session."""
    if not any(cookie["name"].startswith("varve_") for cookie in page.context.cookies(url(node))):
        [(name, value)] = Client(node).sign_in_as_owner().cookies.items()
        page.context.add_cookies([{"name": name, "value": value, "url": url(node), "httpOnly": True}])


def visit(page, node, path="/"):
    admit(page, node)
    page.goto(url(node, path))


@dataclasses.dataclass
class Form:
    action: str
    fields: dict


class Response(HTMLParser):
    """A response. `text`, `links`, `rows` and `forms` are those of the page's contents, without its menu."""

    def __init__(self, address, response):
        super().__init__()
        self.url, self.status, self.headers, self.body = address, response.status, response.headers, response.read()
        self.html = self.body.decode(errors="replace")
        self.text, self.links, self.rows, self.forms = "", [], [], []
        self._fields, self._control, self._start = {}, None, 0
        if self.headers.get_content_type() == "text/html" and "Content-Encoding" not in self.headers:
            self.feed(self.html[max(0, self.html.find("<aside")) :].partition("</main>")[0])
        self.text = " ".join(self.text.split())
        self.rows = [row for row in self.rows if row]

    def handle_starttag(self, tag, attributes):
        attributes = dict(attributes)
        self.text += "" if tag in INLINE_ELEMENTS else " "
        if tag == "a":
            self.links.append(urllib.parse.urljoin(self.url, attributes["href"]))
        elif tag == "tr":
            self.rows.append([])
        elif tag == "form":
            self._fields = {}
            if attributes.get("method") == "post":
                self.forms.append(Form(urllib.parse.urljoin(self.url, attributes.get("action")), self._fields))
        elif tag == "input" and "name" in attributes and (attributes.get("type") != "checkbox" or "checked" in attributes):
            self._fields[attributes["name"]] = attributes.get("value", "")
        elif tag in ("td", "select", "textarea"):
            self._control, self._start = attributes.get("name"), len(self.text)
        elif tag == "option" and ("selected" in attributes or self._control not in self._fields):
            self._fields[self._control] = attributes["value"]

    def handle_endtag(self, tag):
        if tag == "td":
            self.rows[-1].append(" ".join(self.text[self._start :].split()))
        elif tag == "textarea":
            self._fields[self._control] = self.text[self._start :].removeprefix("\n")

    def handle_data(self, data):
        self.text += data

    def expect(self, status):
        __tracebackhide__ = True
        assert status in (None, self.status), f"{self.status} from {self.url}: {(self.text or self.html)[:2000]}"
        return self


class Client:
    """A visitor of a node, or of a URL. The visitor of a node signs in as the owner when a page asks for that."""

    def __init__(self, node):
        self.base = node if isinstance(node, str) else url(node, "")
        self.node, self.cookies = None if isinstance(node, str) else node, {}

    def sign_in_as_owner(self):
        link = self.node.run("console", "link", "--owner").stdout.strip()
        self.request("POST", "/sign-in", f"token={link}", follow=False).expect(303)
        return self

    def request(self, method, path, body=None, headers=None, follow=True):
        """`path` may be a whole URL. A header whose value is None is left out."""
        address = self.base + path if path.startswith("/") else path
        parts = urllib.parse.urlsplit(address)
        fields = {
            "Accept": "text/html",
            "Sec-Fetch-Site": "same-origin",
            "Origin": None if method == "GET" else f"{parts.scheme}://{parts.netloc}",
            "Cookie": "; ".join(f"{name}={value}" for name, value in self.cookies.items()) or None,
        } | (headers or {})
        if parts.scheme == "https":
            connection = http.client.HTTPSConnection(parts.netloc, timeout=PATIENCE, context=ssl._create_unverified_context())
        else:
            connection = http.client.HTTPConnection(parts.netloc, timeout=PATIENCE)
        try:
            target = parts._replace(scheme="", netloc="", fragment="").geturl()
            connection.request(method, target, body, {name: value for name, value in fields.items() if value is not None})
            response = Response(address, connection.getresponse())
        finally:
            connection.close()
        for line in response.headers.get_all("Set-Cookie", []):
            for name, cookie in http.cookies.SimpleCookie(line).items():
                self.cookies[name] = cookie.value
                if cookie["max-age"] == "0":
                    del self.cookies[name]
        if self.node and method == "GET" and "/sign-in" in response.headers.get("Location", ""):
            return self.sign_in_as_owner().request(method, path, body, headers, follow)
        if follow and response.status == 303:
            return self.request("GET", urllib.parse.urljoin(address, response.headers["Location"]), headers=headers)
        return response

    def get(self, path, status=200):
        """Fails on another status, unless `status` is None."""
        __tracebackhide__ = True
        return self.request("GET", path).expect(status)

    def submit(self, response, fields=None, status=200):
        """Submits the last form of a page. True and False set a checkbox."""
        __tracebackhide__ = True
        assert response.forms, f"no form in: {response.text}"
        form = response.forms[-1]
        values = (form.fields | (fields or {})).items()
        body = urllib.parse.urlencode({name: "true" if value is True else value for name, value in values if value is not False})
        return self.request("POST", form.action, body, {"Content-Type": "application/x-www-form-urlencoded"}).expect(status)

    def act(self, action, parameters=None, /, status=200, **fields):
        """Opens the form of an action as a button with these parameters does, and submits it."""
        __tracebackhide__ = True
        return self.submit(self.get(f"/actions/{action}?{urllib.parse.urlencode(parameters or {})}"), fields, status)

    def crawl(self):
        """Yields one page of each kind that can be reached from the menu, including tabs and the forms of actions."""

        def kind(address):
            parts = urllib.parse.urlsplit(address.removeprefix(self.base))
            path, query = parts.path.split("/")[1:], dict(urllib.parse.parse_qsl(parts.query))
            # A user's topic has more actions than one of the node, and a file has another page than a folder.
            variant = "orders" in path, query.get("path", "").count("/")
            return parts.path if path[0] == "actions" else (path[0], len(path), query.get("tab"), variant)

        menu = re.search("<nav aria-label='Pages'>.*?</nav>", self.get("/").html)[0]
        queue, seen = [f"{self.base}/{path}" for path in re.findall(r"<a href='\./(.*?)'", menu)], set()
        for address in queue:
            assert address.startswith(f"{self.base}/"), f"a link leads out of the console: {address}"
            if kind(address) not in seen:
                seen.add(kind(address))
                response = self.get(address, status=None)
                if response.headers.get_content_type() == "text/html":
                    queue += response.links
                    yield response
                else:
                    response.expect(200)
