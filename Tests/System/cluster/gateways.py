"""A cluster of gateways on Kafka and PostgreSQL, which begins without nodes."""

import http.client
import json

from ..admin.api import principals
from ..harness import Cluster, free_port, wait
from ..tables.branches import PARTITIONS

OUTAGES = (OSError, http.client.HTTPException, json.JSONDecodeError)


class Gateways(Cluster):
    def __init__(self, folder, brokers, postgres):
        def settings(node):
            return {
                "access.tokens": principals(admin={"right": "manage"}),
                "projections.http.listen": f"{node.host}:{free_port()}",
                "projections.store": "postgres",
                "projections.postgres.connection": f"{postgres.address}?application_name={node.name}",
            }

        super().__init__(folder, 0, settings, fails_over=True, brokers=brokers)
        self.postgres = postgres

    def add(self, count, settings=None):
        nodes = [self.put_on_kafka(self.new_node()) for _ in range(count)]
        for node in nodes:
            node.settings |= settings or {}
            node.launch()
        self.settle()
        return nodes

    def shares(self, name, nodes=None):
        return [
            node.metrics().get(f'varve_projection_owned_partitions{{projection="{name}"}}', 0) for node in nodes or self.running
        ]

    def wait_until_even(self, name, count=PARTITIONS, nodes=None):
        def is_even():
            shares = self.shares(name, nodes)
            return sum(shares) == count and max(shares) - min(shares) <= 1

        wait(f"even shares of {name}", is_even, ignoring=OSError)

    def connections(self, node):
        return int(self.postgres.query(f"select count(*) from pg_stat_activity where application_name = '{node.name}'"))
