"""nginx with a configuration of the test."""

import shutil

from .ports import is_listening
from .process import Process


def start_nginx(folder, port, configuration):
    """Starts nginx with the directives of its `http` block, and returns the process when it listens on the port."""
    temporary = " ".join(f"{kind}_temp_path {folder}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (folder / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid {folder}/pid; error_log stderr;
        events {{ worker_connections 1000; }}
        http {{ access_log off; {temporary} {configuration} }}
    """)
    # Debian's nginx is not on the PATH of users.
    program = shutil.which("nginx") or "/usr/sbin/nginx"
    process = Process([program, "-c", folder / "nginx.conf", "-e", "stderr"], folder / "nginx.log")
    process.wait_until("nginx to start", lambda: is_listening(port))
    return process
