"""A node that captures changes."""

from ..harness import Node


class CaptureNode(Node):
    """A node that captures the `tables` of a MySQL server, which are patterns such as `shop.*`."""

    def __init__(self, folder, mysql, tables, settings=None, **options):
        source = {"canal.mysql.address": f"127.0.0.1:{mysql.port}", "canal.mysql.user": "root", "canal.tables": tables}
        super().__init__(folder, source | (settings or {}), **options)

    def is_streaming(self):
        """True if the node reads the binlog, and no table waits for its snapshot."""
        metrics = self.metrics()
        return metrics.get("varve_canal_streaming") == 1 and metrics.get("varve_canal_pending_tables") == 0

    def start_streaming(self):
        self.start()
        self.wait_until("the snapshot", self.is_streaming)
        return self
