"""An S3 service."""

import sys
from pathlib import Path

from .ports import free_port
from .process import Process
from .web import get


class S3:
    """Moto's server, which keeps its objects in memory. `client` is a client of boto3."""

    access_key, secret_key = "key", "secret"

    def __init__(self, folder):
        # Most tests that import this module start no service, and neither wait for boto3 nor need it.
        import boto3

        self.folder, self.port, self.process = Path(folder), free_port(), None
        self.url = f"http://127.0.0.1:{self.port}"
        self.folder.mkdir(parents=True)
        credentials = {"aws_access_key_id": self.access_key, "aws_secret_access_key": self.secret_key}
        self.client = boto3.client("s3", endpoint_url=self.url, region_name="us-east-1", **credentials)

    def start(self, env=None):
        self.process = Process([sys.executable, "-m", "moto.server", "-p", self.port], self.folder / "s3.log", env)
        self.process.wait_until("the S3 service to start", lambda: get(self.port, "/moto-api/"), ignoring=OSError)
        return self

    def keys(self, bucket):
        return [item["Key"] for item in self.client.list_objects_v2(Bucket=bucket).get("Contents", [])]
