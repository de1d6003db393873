"""A node with a Kafka port or a broker of Apache Kafka, and librdkafka's clients for them."""

import contextlib
import json
import os
import signal
import subprocess
import sys

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ConfigSource, NewTopic

from ..harness import PATIENCE, ROOT, Node, Process, free_port, run

KAFKA_HOME = os.environ.get("KAFKA_HOME")
OWN_SETTING = ConfigSource.DYNAMIC_TOPIC_CONFIG.value


class Clients:
    """Requests to the broker at `self.address`."""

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
        return {name: entry.value for name, entry in self.describe(topic).items() if entry.source == OWN_SETTING}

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


class Broker(Node, Clients):
    def __init__(self, folder, settings=None):
        self.address = f"127.0.0.1:{free_port()}"
        super().__init__(folder, {"kafka.listen": self.address} | (settings or {}))

    def settings_in_log(self):
        topics = map(json.loads, self.run("log", "topic", "list", "--json").stdout.splitlines())
        return {topic["topic"]: topic["settings"] for topic in topics}


def strict_broker(folder, settings=None):
    """A running broker whose partitions seem to have three replicas, the fault proxy before it, and the proxy's address."""
    port = free_port()
    kafka = Broker(folder / "kafka", {"kafka.advertise": f"127.0.0.1:{port}"} | (settings or {}))
    script = ROOT / "Tests/System/clients/kafka_fault_proxy.py"
    target = kafka.address.partition(":")[2]
    proxy = Process([sys.executable, script, port, target, 3], folder / "proxy.log", stdin=subprocess.PIPE, bufsize=0)
    proxy.wait_until("the proxy to listen", lambda: "listening" in proxy.output())
    return kafka.start(), proxy, f"127.0.0.1:{port}"


class ApacheKafka(Clients):
    """A broker of the release in KAFKA_HOME, which is also a controller. `number` counts from 1 among `controllers`."""

    JAVA = ("java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{KAFKA_HOME}/libs/*")
    # With these options, a broker needs a warm-up, and is faster afterwards.
    PRODUCTION_JAVA = ("java", "-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-cp", f"{KAFKA_HOME}/libs/*")

    def __init__(self, folder, controllers=None, number=1, syncs=False):
        self.address, self.number = f"127.0.0.1:{free_port()}", number
        controllers = controllers or [f"127.0.0.1:{free_port()}"]
        voters = ",".join(f"{voter}@{address}" for voter, address in enumerate(controllers, 1))
        self.data, self.log, self.file = folder / "data", folder / "kafka.log", folder / "server.properties"
        settings = {"node.id": number, "process.roles": "broker,controller", "log.dirs": self.data}
        settings |= {"listeners": f"PLAINTEXT://{self.address},CONTROLLER://{controllers[number - 1]}"}
        settings |= {"controller.listener.names": "CONTROLLER", "controller.quorum.voters": voters}
        settings |= {"auto.create.topics.enable": "false", "transaction.state.log.min.isr": 1}
        settings |= {"log.flush.interval.messages": 1} if syncs else {}
        for topic in ("offsets.topic", "transaction.state.log"):
            settings |= {f"{topic}.replication.factor": 1, f"{topic}.num.partitions": 1}
        folder.mkdir(parents=True)
        self.file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        run([*self.JAVA, "kafka.tools.StorageTool", "format", "-t", "dGhlLXRlc3RzLWJyb2tlcg", "-c", self.file])

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.kill()

    def start(self):
        return self.launch().wait_until_ready()

    def launch(self, java=JAVA):
        self.process = Process([*java, "kafka.Kafka", self.file], self.log)
        return self

    def wait_until_ready(self):
        listed = f"broker {self.number} at"
        self.process.wait_until("the broker", lambda: listed in run(["kcat", "-Lb", self.address], code=None).stdout)
        return self

    def stop(self):
        self.process.stop(code=128 + signal.SIGTERM)

    def kill(self):
        self.process.kill()


def new_broker(folder):
    """Apache Kafka if KAFKA_HOME names a release, and otherwise the stand-in."""
    return (ApacheKafka if KAFKA_HOME else Broker)(folder)


@contextlib.contextmanager
def production_brokers(folder):
    """Yields the addresses of three brokers of Apache Kafka if KAFKA_HOME is set, and otherwise of the strict stand-in."""
    with contextlib.ExitStack() as stack:
        if KAFKA_HOME:
            controllers = [f"127.0.0.1:{free_port()}" for _ in range(3)]
            brokers = [stack.enter_context(ApacheKafka(folder / f"kafka{n}", controllers, n).launch()) for n in (1, 2, 3)]
            yield [broker.wait_until_ready().address for broker in brokers]
        else:
            broker, proxy, address = strict_broker(folder)
            stack.enter_context(broker)
            stack.callback(proxy.kill)
            yield [address]
