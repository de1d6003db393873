"""Debezium's MySQL connector, which prints its messages instead of sending them to Kafka."""

from pathlib import Path

from .process import ROOT, Process

PREFIX = "debezium.chii"


class Debezium:
    """A connector in a folder of its own that captures one database of a MySQL server."""

    def __init__(self, folder, mysql, database, has_schemas=False):
        self.folder, self.mysql, self.process = Path(folder), mysql, None
        self.output = self.folder / "messages"
        self.folder.mkdir(parents=True)
        self.settings = {
            "name": "peer",
            "connector.class": "io.debezium.connector.mysql.MySqlConnector",
            "database.hostname": "127.0.0.1",
            "database.port": mysql.port,
            "database.user": "root",
            "database.password": "",
            "database.server.id": 777,
            "database.include.list": database,
            "topic.prefix": PREFIX,
            "include.schema.changes": "false",
            "tombstones.on.delete": "true",
            "offset.storage": "org.apache.kafka.connect.storage.FileOffsetBackingStore",
            "offset.storage.file.filename": self.folder / "offsets",
            "schema.history.internal": "io.debezium.storage.file.history.FileSchemaHistory",
            "schema.history.internal.file.filename": self.folder / "history",
            "converter.schemas.enable": str(has_schemas).lower(),
        }

    def start(self):
        """Returns when the connector has taken its snapshot and reads the binlog."""
        [(newest,)] = self.mysql.sql("SELECT CONNECTION_ID()")
        java = ["java", "-Dfile.encoding=UTF-8", "-Dstdout.encoding=UTF-8", "-cp", ROOT / ".peers/java/*"]
        settings = [f"{key}={value}" for key, value in self.settings.items()]
        with open(self.output, "wb") as output:
            command = [*java, ROOT / "Tests/System/clients/DebeziumPrinter.java", *settings]
            self.process = Process(command, self.folder / "debezium.log", stdout=output)
        readers = f"SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%' AND ID > {newest}"
        self.process.wait_until("Debezium to read the binlog", lambda: self.mysql.sql(readers))
        return self

    def messages(self):
        """The topic, key and value of each message so far. A missing key or value is None."""
        lines = [line.decode() for line in self.output.read_bytes().split(b"\n")[:-1]]
        return [tuple(None if field == "null" else field for field in line.split("\t")) for line in lines]
