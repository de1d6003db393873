"""Kafka clients that authenticate: `ADDRESS SCENARIO [ARGUMENT...]` runs a function of this file and prints `ok`."""

import base64
import http.server
import json
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, utils

TIMEOUT = 120


def check(holds, *found):
    if not holds:
        raise AssertionError(found)


def password(user):
    return f"{user}-0123456789abcdef"


def settings(user, mechanism="SCRAM-SHA-256", **more):
    return {
        "bootstrap.servers": sys.argv[1],
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": mechanism,
        "sasl.username": user,
        "sasl.password": password(user),
        "log_level": 0,
        **more,
    }


def refusal(user, mechanism, secret):
    """The text with which a broker refuses a client."""
    found = []
    client = AdminClient(settings(user, mechanism, **{"sasl.password": secret, "error_cb": lambda error: found.append(error)}))
    end = time.time() + TIMEOUT
    while not any(error.code() == KafkaError._AUTHENTICATION for error in found):
        check(time.time() < end, found)
        client.poll(0.1)
    text = next(error.str() for error in found if error.code() == KafkaError._AUTHENTICATION)
    return text.split("SASL authentication error: ")[-1].split(" (after")[0]


def send(user, *topics, **more):
    """The error of each topic to which a record is sent; None if it was appended."""
    errors = {}
    producer = Producer(settings(user, **{"message.timeout.ms": TIMEOUT * 1000, **more}))
    for topic in topics:
        producer.produce(
            topic, b"value", b"key", on_delivery=lambda error, message: errors.update({message.topic(): error and error.name()})
        )
    check(producer.flush(TIMEOUT) == 0, "not all records were handled")
    return [errors[topic] for topic in topics]


def receives(user, topic, **more):
    """Reads a record in a group and commits its offset."""
    consumer = Consumer(settings(user, **{"group.id": f"{user}-{topic}", "auto.offset.reset": "earliest", **more}))
    consumer.subscribe([topic])
    message = consumer.poll(TIMEOUT)
    check(message is not None, "no record")
    if message.error():
        consumer.close()
        return message.error().name()
    consumer.commit(message, asynchronous=False)
    check(consumer.committed([TopicPartition(topic, message.partition())], TIMEOUT)[0].offset == message.offset() + 1)
    consumer.close()
    return None


def error(futures):
    [future] = futures.values()
    try:
        future.result(TIMEOUT)
        return None
    except KafkaException as failure:
        return failure.args[0].name()


def passwords():
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]:
        topics = AdminClient(settings("reader", mechanism)).list_topics(timeout=TIMEOUT).topics
        check("__consumer_offsets" in topics, topics)
        texts = {refusal("reader", mechanism, "wrong-0123456789abcdef"), refusal("a,b=c", mechanism, password("reader"))}
        check(texts == {"authentication failed: unknown user, wrong password or invalid token"}, texts)


def permissions():
    forbidden = "TOPIC_AUTHORIZATION_FAILED"
    manager, writer, reader = (AdminClient(settings(user)) for user in ["manager", "writer", "reader"])
    check(error(writer.create_topics([NewTopic("orders", 1)])) == forbidden)
    check(error(manager.create_topics([NewTopic("orders", 1)])) is None)
    check(send("writer", "orders") == [None])
    check(send("reader", "orders", "missing") == [forbidden, forbidden])
    check(receives("reader", "orders") is None)
    check(error(writer.delete_topics(["orders"])) == forbidden)
    # Topics that only the node writes. Others in the same request are not affected.
    found = send("manager", "cluster", "orders", "sync", **{"linger.ms": 100})
    check(found == [forbidden, None, forbidden], found)
    check(error(manager.delete_topics(["cluster"])) == forbidden)
    check(error(manager.alter_configs([ConfigResource("topic", "cluster", {"retention.ms": "1000"})])) == forbidden)


def limited_topics():
    manager, limited = AdminClient(settings("manager")), AdminClient(settings("limited"))
    for topic in ["shop.orders", "invoices", "secret"]:
        check(error(manager.create_topics([NewTopic(topic, 1)])) is None)
    check(send("manager", "secret", "invoices") == [None, None])
    forbidden = "TOPIC_AUTHORIZATION_FAILED"
    found = send("limited", "shop.orders", "invoices", "secret", "shop")
    check(found == [None, None, forbidden, forbidden], found)
    check(sorted(limited.list_topics(timeout=TIMEOUT).topics) == ["invoices", "shop.orders"])
    check(receives("limited", "shop.orders") is None)
    check(receives("limited", "secret") == forbidden)


class Issuer:
    """An identity provider on a port, which signs tokens by ES256."""

    def __init__(self, port):
        self.url = f"http://127.0.0.1:{port}"
        self.key = ec.generate_private_key(ec.SECP256R1())
        point = self.key.public_key().public_numbers()
        keys = {"kty": "EC", "crv": "P-256", "kid": "1", "alg": "ES256", "use": "sig"}
        keys |= {name: encode(value.to_bytes(32)) for name, value in [("x", point.x), ("y", point.y)]}
        document = json.dumps({"keys": [keys]}).encode()

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(200)
                self.send_header("Content-Length", str(len(document)))
                self.end_headers()
                self.wfile.write(document)

            def log_message(self, *words):
                pass

        server = http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def token(self, user, lifetime, key=None):
        claims = {"iss": self.url, "sub": user, "client_id": "shop", "aud": "kafka", "exp": int(time.time()) + lifetime}
        signed = ".".join(encode(json.dumps(part).encode()) for part in [{"alg": "ES256", "kid": "1"}, claims])
        r, s = utils.decode_dss_signature((key or self.key).sign(signed.encode(), ec.ECDSA(hashes.SHA256())))
        return f"{signed}.{encode(r.to_bytes(32) + s.to_bytes(32))}"


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def tokens():
    issuer = Issuer(int(sys.argv[3]))

    def client(user, lifetime=3600, key=None):
        issued = []

        def token(_):
            issued.append(issuer.token(user, lifetime, key))
            return issued[-1], time.time() + lifetime

        return issued, {
            "bootstrap.servers": sys.argv[1],
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "OAUTHBEARER",
            "oauth_cb": token,
            "log_level": 0,
        }

    issued, writer = client("user-7", lifetime=3)
    errors = []
    producer = Producer({**writer, "message.timeout.ms": TIMEOUT * 1000})
    # Longer than a token is valid.
    end = time.time() + 7
    while time.time() < end:
        producer.produce("orders", b"value", on_delivery=lambda error, _: errors.append(error))
        check(producer.flush(TIMEOUT) == 0, "not all records were handled")
    check(set(errors) == {None} and len(issued) > 1, set(errors), issued)
    # A user without an entry, and a token that somebody else has signed.
    for _, refused in [client("stranger"), client("user-7", key=ec.generate_private_key(ec.SECP256R1()))]:
        found = []
        admin = AdminClient({**refused, "error_cb": found.append})
        end = time.time() + TIMEOUT
        while not any(error.code() == KafkaError._AUTHENTICATION for error in found):
            check(time.time() < end, found)
            admin.poll(0.1)


def certificates():
    folder = sys.argv[3]
    common = {"security.protocol": "SSL", "ssl.ca.location": f"{folder}/authority.pem"}

    def identity(name):
        return {**common, "ssl.certificate.location": f"{folder}/{name}.pem", "ssl.key.location": f"{folder}/{name}.key"}

    check(send("", "orders", **identity("writer")) == [None])
    # Known to the authority, but without an entry.
    try:
        AdminClient(settings("", **identity("stranger"))).list_topics(timeout=3)
        check(False, "a certificate without an entry was accepted")
    except KafkaException as failure:
        check(failure.args[0].code() == KafkaError._TRANSPORT, failure)
    # A password works over TLS, too.
    check(
        send("manager", "orders", **{**identity("stranger"), "security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN"})
        == [None]
    )


globals()[sys.argv[2]]()
print("ok", flush=True)
