"""Consumers and groups of confluent-kafka, kafka-python and aiokafka. Each test has topics and groups of its own."""

import asyncio
import threading
import uuid
from time import monotonic

import aiokafka
import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

import kafka

from ..harness import PATIENCE, Node, free_port

SERVER = f"127.0.0.1:{free_port()}"
# librdkafka reports every lost connection on standard error.
COMMON = {"bootstrap.servers": SERVER, "log_level": 0}


@pytest.fixture(scope="module", autouse=True)
def node(module_folder):
    node = Node(module_folder, {"kafka.listen": SERVER}).start()
    yield node
    node.stop()


def create(partitions=1, **config):
    """Creates a topic with a new name."""
    name = f"t-{uuid.uuid4()}"
    # The result would end with a client that nobody refers to.
    admin = AdminClient(COMMON)
    admin.create_topics([NewTopic(name, partitions, 3, config=config)])[name].result(PATIENCE)
    return name


def produce(topic, values, partition=-1, timestamps=None, **options):
    """Produces records, in one batch for each partition."""
    errors = []
    producer = Producer({**COMMON, "linger.ms": 50, "enable.idempotence": True, **options})
    for index, value in enumerate(values):
        time = {"timestamp": timestamps[index]} if timestamps else {}
        producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: error and errors.append(error), **time)
    assert producer.flush(PATIENCE) == 0 and not errors


class Member:
    """A consumer of a group, with what it has seen of it."""

    def __init__(self, group, topic, pattern=None, **options):
        self.revocations = 0
        self.lost = []
        self.assignments = 0
        self.values = []
        self.topic = topic
        self.uncommitted = []
        # The messages of the running commit. They count if it succeeds, even if their partition has been revoked meanwhile.
        self.committing = []
        self.errors = []
        # With the newer protocol the node sets this.
        timeouts = {} if "group.protocol" in options else {"heartbeat.interval.ms": 200}
        self.consumer = Consumer(
            {
                **COMMON,
                "group.id": group,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                **timeouts,
                "error_cb": self.errors.append,
                "on_commit": self.committed,
                **options,
            }
        )
        self.consumer.subscribe([pattern or topic], on_assign=self.assigned, on_revoke=self.revoked)

    def assigned(self, _, partitions):
        self.assignments += 1

    def revoked(self, _, partitions):
        self.revocations += 1
        self.lost += [partition.partition for partition in partitions]
        # The next owner receives these again.
        gone = {partition.partition for partition in partitions}
        self.uncommitted = [message for message in self.uncommitted if message.partition() not in gone]

    def poll(self):
        message = self.consumer.poll(0.02)
        if message and message.error():
            self.errors.append(message.error())
        elif message:
            self.uncommitted.append(message)
        # A commit waits behind a request to join, for which the other members of this thread must poll.
        if self.uncommitted and not self.committing:
            self.committing = list(self.uncommitted)
            offsets = {message.partition(): message.offset() + 1 for message in self.uncommitted}
            self.consumer.commit(offsets=[TopicPartition(self.topic, *offset) for offset in offsets.items()])

    def committed(self, error, partitions):
        done, self.committing = self.committing, []
        if error:
            # The members are just joining: the commit is repeated after it.
            expected = [KafkaError.REBALANCE_IN_PROGRESS, KafkaError.ILLEGAL_GENERATION, KafkaError.STALE_MEMBER_EPOCH]
            assert error.code() in expected, error
            return
        self.values += [message.value().decode() for message in done]
        self.uncommitted = [message for message in self.uncommitted if message not in done]

    @property
    def partitions(self):
        return sorted(partition.partition for partition in self.consumer.assignment())

    def close(self):
        self.consumer.close()


def poll_until(members, condition):
    """Polls all consumers in turn until the condition holds."""
    deadline = monotonic() + PATIENCE
    while not condition():
        assert monotonic() < deadline, [(member.partitions, member.errors) for member in members]
        for member in members:
            member.poll()


def shared(members, count):
    """True if each partition has one owner, and no member is idle."""
    owned = [partition for member in members for partition in member.partitions]
    return sorted(owned) == list(range(count)) and all(member.partitions for member in members[:count])


# Reading


def test_reads_from_any_offset():
    topic = create()
    produce(topic, [str(value) for value in range(10)])
    for start in [0, 4, 9]:
        expected = [str(value) for value in range(start, 10)]
        consumer = Consumer({**COMMON, "group.id": "unused"})
        consumer.assign([TopicPartition(topic, 0, start)])
        found = [message.value().decode() for message in consumer.consume(10 - start, PATIENCE)]
        consumer.close()
        assert found == expected, "confluent-kafka"
        consumer = kafka.KafkaConsumer(bootstrap_servers=SERVER, consumer_timeout_ms=PATIENCE * 1000)
        consumer.assign([kafka.TopicPartition(topic, 0)])
        consumer.seek(kafka.TopicPartition(topic, 0), start)
        found = [next(consumer).value.decode() for _ in expected]
        consumer.close()
        assert found == expected, "kafka-python"

        async def read():
            async with aiokafka.AIOKafkaConsumer(bootstrap_servers=SERVER) as consumer:
                partition = aiokafka.TopicPartition(topic, 0)
                consumer.assign([partition])
                consumer.seek(partition, start)
                return [(await asyncio.wait_for(consumer.getone(), PATIENCE)).value.decode() for _ in expected]

        found = asyncio.run(read())
        assert found == expected, "aiokafka"


def test_aiokafka_produces():
    topic = create()

    async def run():
        # Without idempotence, aiokafka sends a sequence without a producer.
        for options in [{}, {"enable_idempotence": True}, {"transactional_id": topic}, {"acks": 0}]:
            async with aiokafka.AIOKafkaProducer(bootstrap_servers=SERVER, **options) as producer:
                if "transactional_id" in options:
                    await producer.begin_transaction()
                for index in range(3):
                    await producer.send_and_wait(topic, b"%d" % index, key=b"k", headers=[("h", b"v")])
                if "transactional_id" in options:
                    await producer.commit_transaction()
        async with aiokafka.AIOKafkaConsumer(topic, bootstrap_servers=SERVER, auto_offset_reset="earliest") as consumer:
            for index in range(12):
                record = await asyncio.wait_for(consumer.getone(), PATIENCE)
                assert (record.key, record.value, record.headers) == (b"k", b"%d" % (index % 3), (("h", b"v"),)), record

    asyncio.run(run())


def test_resets_offsets_that_are_out_of_range():
    topic = create()
    produce(topic, ["a", "b"])
    for reset, expected in [("earliest", "a"), ("latest", "c")]:
        consumer = Consumer({**COMMON, "group.id": "unused", "auto.offset.reset": reset, "enable.partition.eof": True})
        consumer.assign([TopicPartition(topic, 0, 1000)])
        message = consumer.poll(PATIENCE)
        if reset == "latest":
            # At the end.
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            produce(topic, ["c"])
            message = consumer.poll(PATIENCE)
        assert message.value() == expected.encode(), reset
        consumer.close()


def test_finds_offsets_by_time():
    topic = create()
    produce(topic, ["a", "b", "c"], timestamps=[1000, 2000, 3000])
    expected = {0: 0, 1500: 1, 2000: 1, 3001: None}
    consumer = Consumer({**COMMON, "group.id": "unused"})
    for time, offset in expected.items():
        # librdkafka returns -1 for the end.
        found = consumer.offsets_for_times([TopicPartition(topic, 0, time)], PATIENCE)[0]
        assert found.error is None and found.offset == (-1 if offset is None else offset), time
    assert consumer.get_watermark_offsets(TopicPartition(topic, 0), PATIENCE) == (0, 3)
    consumer.close()
    consumer = kafka.KafkaConsumer(bootstrap_servers=SERVER)
    partition = kafka.TopicPartition(topic, 0)
    for time, offset in expected.items():
        found = consumer.offsets_for_times({partition: time})[partition]
        assert (found.offset if found else None) == offset, time
    assert consumer.end_offsets([partition]) == {partition: 3} and consumer.beginning_offsets([partition]) == {partition: 0}
    consumer.close()


# Groups


@pytest.mark.parametrize("strategy", ["range", "roundrobin", "cooperative-sticky"])
def test_assignors(strategy):
    """Members come and go with each assignor; every record is read once."""
    topic = create(4)
    group = f"g-{strategy}"
    options = {"partition.assignment.strategy": strategy}
    members = [Member(group, topic, **options)]
    poll_until(members, lambda: shared(members, 4))
    produce(topic, [f"1-{value}" for value in range(40)])
    members.append(Member(group, topic, **options))
    poll_until(members, lambda: shared(members, 4))
    if strategy == "cooperative-sticky":
        assert len(members[0].lost) == 2 and not set(members[0].lost) & set(members[0].partitions), "it lost what it has kept"
    produce(topic, [f"2-{value}" for value in range(40)])
    members.append(Member(group, topic, **options))
    poll_until(members, lambda: shared(members, 4))
    produce(topic, [f"3-{value}" for value in range(40)])
    poll_until(members, lambda: sum(len(member.values) for member in members) >= 120)
    gone = [members.pop(), members.pop(0)]
    for member in gone:
        member.close()
    poll_until(members, lambda: shared(members, 4))
    produce(topic, [f"4-{value}" for value in range(40)])
    poll_until(members, lambda: sum(len(member.values) for member in members + gone) >= 160)
    values = sorted(value for member in members + gone for value in member.values)
    assert values == sorted(f"{step}-{value}" for step in [1, 2, 3, 4] for value in range(40))
    assert not any(member.errors for member in members), [member.errors for member in members]
    members[0].close()


def test_consumer_protocol():
    """The node assigns the partitions of groups with Kafka's newer protocol."""
    topic = create(6)
    group, options = f"g-{topic}", {"group.protocol": "consumer"}
    produce(topic, [str(number) for number in range(300)])
    first = Member(group, topic, **options)
    poll_until([first], lambda: len(first.partitions) == 6)
    second = Member(group, topic, pattern="^" + topic, **options)
    third = Member(group, topic, **options)
    members = [first, second, third]
    poll_until(members, lambda: shared(members, 6) and all(len(member.partitions) == 2 for member in members))
    admin = AdminClient(COMMON)
    found = admin.describe_consumer_groups([group])[group].result(PATIENCE)
    assert len(found.members) == 3, found.members
    # What it has not committed is sent to its successors again.
    poll_until(members, lambda: not second.uncommitted and not second.committing)
    second.close()
    rest = [first, third]
    poll_until(rest, lambda: shared(rest, 6))
    produce(topic, [str(number) for number in range(300, 600)])
    poll_until(rest, lambda: sum(len(member.values) for member in members) >= 600)
    values = sorted(int(value) for member in members for value in member.values)
    assert values == list(range(600)), len(values)
    for member in rest:
        member.close()


def test_kafka_python_and_aiokafka_share_a_group():
    topic = create(2)

    async def run():
        options = {"bootstrap_servers": SERVER, "group_id": "g-shared", "auto_offset_reset": "earliest"}
        options |= {"heartbeat_interval_ms": 200, "session_timeout_ms": 45_000, "request_timeout_ms": PATIENCE * 1000}
        strategy = aiokafka.coordinator.assignors.roundrobin.RoundRobinPartitionAssignor
        first = aiokafka.AIOKafkaConsumer(topic, partition_assignment_strategy=[strategy], **options)
        await first.start()
        found, stop = [], threading.Event()

        def second():
            from kafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor

            consumer = kafka.KafkaConsumer(topic, partition_assignment_strategy=[RoundRobinPartitionAssignor], **options)
            while not stop.is_set():
                for records in consumer.poll(50).values():
                    found.extend(record.value for record in records)
            consumer.close()

        thread = threading.Thread(target=second, daemon=True)
        thread.start()
        while len(first.assignment()) != 1:
            await first.getmany(timeout_ms=50)
        for partition in range(2):
            await asyncio.to_thread(produce, topic, [f"{partition}"], partition)
        mine = []
        while len(mine) + len(found) < 2:
            for records in (await first.getmany(timeout_ms=50)).values():
                mine.extend(record.value for record in records)
        assert sorted(mine + found) == [b"0", b"1"] and len(mine) == 1, mine
        stop.set()
        await asyncio.to_thread(thread.join)
        # The other has left.
        while len(first.assignment()) != 2:
            await first.getmany(timeout_ms=50)
        await first.stop()

    asyncio.run(asyncio.wait_for(run(), PATIENCE))


def test_members_need_a_common_assignor():
    topic = create()
    first = Member("g-common", topic, **{"partition.assignment.strategy": "range"})
    poll_until([first], lambda: first.partitions == [0])
    second = Member("g-common", topic, **{"partition.assignment.strategy": "roundrobin"})
    poll_until([first, second], lambda: second.errors)
    assert second.errors[0].code() == KafkaError.INCONSISTENT_GROUP_PROTOCOL, second.errors
    assert first.partitions == [0] and first.revocations == 0
    first.close()
    second.close()


@pytest.mark.parametrize("strategy", ["range", "cooperative-sticky"])
def test_static_members(strategy):
    """A restart changes nothing for the others; a second member with the same instance id ends the first."""
    topic = create(4)
    group = f"g-static-{strategy}"
    options = {"partition.assignment.strategy": strategy}
    members = [Member(group, topic, **options, **{"group.instance.id": f"i{index}"}) for index in range(2)]
    poll_until(members, lambda: shared(members, 4))
    for index in [1, 0]:
        before, other = members[index].partitions, members[1 - index]
        counts = other.revocations, other.assignments
        members[index].close()
        members[index] = Member(group, topic, **options, **{"group.instance.id": f"i{index}"})
        poll_until(members, lambda: members[index].partitions)
        assert members[index].partitions == before, index
        assert (other.revocations, other.assignments) == counts, (index, "others saw a rebalance")
    double = Member(group, topic, **options, **{"group.instance.id": "i0"})
    poll_until([*members, double], lambda: members[0].errors)
    assert "fenced" in members[0].errors[0].str(), members[0].errors
    for member in [*members, double]:
        member.close()


def test_members_that_vanish_are_replaced():
    topic = create(2)
    # A static member does not say that it leaves.
    gone = Member("g-vanish", topic, **{"group.instance.id": "i", "session.timeout.ms": 6000})
    members = [Member("g-vanish", topic)]
    poll_until([gone, *members], lambda: shared([gone, *members], 2))
    gone.close()
    poll_until(members, lambda: shared(members, 2))
    members[0].close()


def test_commits_without_membership():
    topic = create(2)
    consumer = Consumer({**COMMON, "group.id": "g-assign", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0)])
    consumer.commit(offsets=[TopicPartition(topic, 0, 7, "text \u20ac")], asynchronous=False)
    found = consumer.committed([TopicPartition(topic, 0), TopicPartition(topic, 1)], PATIENCE)
    assert [(partition.offset, partition.metadata) for partition in found] == [(7, "text \u20ac"), (-1001, None)]
    member = Member("g-assign", topic)
    poll_until([member], lambda: member.partitions == [0, 1])
    with pytest.raises(KafkaException) as refusal:
        consumer.commit(offsets=[TopicPartition(topic, 0, 8)], asynchronous=False)
    assert refusal.value.args[0].code() == KafkaError.UNKNOWN_MEMBER_ID
    member.close()
    consumer.close()


def test_administration_of_groups():
    topic = create()
    member = Member("g-admin", topic)
    produce(topic, ["a"])
    poll_until([member], lambda: member.values)
    admin = AdminClient(COMMON)
    group = admin.describe_consumer_groups(["g-admin"])["g-admin"].result(PATIENCE)
    assert str(group.state) == "ConsumerGroupState.STABLE" and len(group.members) == 1, group.state
    assert [partition.topic for partition in group.members[0].assignment.topic_partitions] == [topic]
    assert "g-admin" in [listed.group_id for listed in admin.list_consumer_groups().result(PATIENCE).valid]

    def deletion():
        try:
            admin.delete_consumer_groups(["g-admin"])["g-admin"].result(PATIENCE)
            return None
        except KafkaException as error:
            return error.args[0].code()

    assert deletion() == KafkaError.NON_EMPTY_GROUP
    member.close()
    assert deletion() is None and deletion() == KafkaError.GROUP_ID_NOT_FOUND


# Restarts


def test_members_continue_after_a_restart(node):
    """Reads while the broker restarts: members stay, and nothing is read twice after a commit."""
    topic = create(2)
    members = [Member("g-restart", topic, **{"reconnect.backoff.max.ms": 200}) for _ in range(2)]
    poll_until(members, lambda: shared(members, 2))
    generation = [(member.assignments, member.revocations) for member in members]

    def seen():
        return sorted(value for member in members for value in member.values)

    for step in range(2):
        for partition in range(2):
            produce(topic, [f"{step}-{partition}"], partition)
        poll_until(members, lambda: len(seen()) >= 2 * (step + 1))
        if step == 0:
            node.stop()
            node.start()
    assert seen() == ["0-0", "0-1", "1-0", "1-1"]
    assert [(member.assignments, member.revocations) for member in members] == generation, "there was a rebalance"
    for member in members:
        member.close()
