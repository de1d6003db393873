"""A node with a Kafka port, and librdkafka's clients for it."""

import json

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from ..harness import PATIENCE, Node, free_port


class Broker(Node):
    def __init__(self, folder, settings=None):
        self.address = f"127.0.0.1:{free_port()}"
        super().__init__(folder, {"kafka.listen": self.address} | (settings or {}))

    def administer(self, call, request):
        """Makes a call with one request, and returns its result. A client that outlived the call would go on connecting."""
        admin = AdminClient({"bootstrap.servers": self.address})
        [future] = call(admin, [request]).values()
        return future.result(PATIENCE)

    def create(self, topic, settings):
        self.administer(AdminClient.create_topics, NewTopic(topic, config=settings))

    def describe(self, name, kind="topic"):
        return self.administer(AdminClient.describe_configs, ConfigResource(kind, name))

    def own_settings(self, topic):
        return {name: entry.value for name, entry in self.describe(topic).items() if not entry.is_default}

    def alter(self, topic, settings):
        """A value of None deletes a setting."""
        entries = [
            ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET if value else AlterConfigOpType.DELETE)
            for name, value in settings.items()
        ]
        self.administer(AdminClient.incremental_alter_configs, ConfigResource("topic", topic, incremental_configs=entries))

    def produce(self, topic, key, value, **options):
        """Returns the code of the error, or None."""
        errors, producer = [], Producer({"bootstrap.servers": self.address})
        producer.produce(topic, value, key, on_delivery=lambda error, _: errors.append(error), **options)
        assert producer.flush(PATIENCE) == 0
        return errors[0] and errors[0].code()

    def settings_in_log(self):
        topics = map(json.loads, self.run("log", "topic", "list", "--json").stdout.splitlines())
        return {topic["topic"]: topic["settings"] for topic in topics}
