"""The options of Kafka's kafka-topics.sh that librdkafka's tests use."""

import argparse

from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

parser = argparse.ArgumentParser()
parser.add_argument("--bootstrap-server", required=True)
parser.add_argument("--topic", required=True)
parser.add_argument("--partitions", type=int, default=-1)
parser.add_argument("--replication-factor", type=int, default=-1)
parser.add_argument("--config", action="append", default=[])
for action in ("create", "alter", "delete"):
    parser.add_argument(f"--{action}", action="store_true")
options = parser.parse_args()

admin = AdminClient({"bootstrap.servers": options.bootstrap_server})
if options.create:
    config = dict(setting.split("=", 1) for setting in options.config)
    results = admin.create_topics([NewTopic(options.topic, options.partitions, options.replication_factor, config=config)])
elif options.alter:
    results = admin.create_partitions([NewPartitions(options.topic, options.partitions)])
else:
    results = admin.delete_topics([options.topic])
for result in results.values():
    result.result(timeout=30)
