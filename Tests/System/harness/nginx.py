"""nginx, as a load balancer or with a configuration of the test."""

import shutil
from pathlib import Path

from .ports import free_port, is_listening
from .process import Process


def start_nginx(folder, port, configuration):
    """Starts nginx with the directives of its `http` block, and returns the process when it listens on the port."""
    temporary = " ".join(f"{kind}_temp_path {folder}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (folder / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid {folder}/pid; error_log stderr;
        events {{ worker_connections 256; }}
        http {{ access_log off; {temporary} {configuration} }}
    """)
    # Debian's nginx is not on the PATH of users.
    program = shutil.which("nginx") or "/usr/sbin/nginx"
    process = Process([program, "-c", folder / "nginx.conf", "-e", "stderr"], folder / "nginx.log")
    process.wait_until("nginx to start", lambda: is_listening(port))
    return process


def start_load_balancer(folder, addresses):
    """Starts nginx in front of HTTP servers, and returns its port. A request that one server fails goes to the next."""
    folder, port = Path(folder), free_port()
    folder.mkdir(parents=True)
    # With `max_fails=0` it does not avoid a server that is back, which matters when the other one is killed next.
    servers = " ".join(f"server {address} max_fails=0;" for address in addresses)
    configuration = f"""
        upstream servers {{ {servers} }}
        server {{
            listen 127.0.0.1:{port};
            proxy_http_version 1.1;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $http_connection;
            location / {{ proxy_pass http://servers; proxy_next_upstream error timeout non_idempotent; }}
        }}
    """
    start_nginx(folder, port, configuration)
    return port
