"""Statements and transactions that the capture follows without reading or locking more than it has to."""

import json

import pytest

from ..harness.mysql import MARIADB, MYSQL_RELEASES, MySQL
from .shop import Shop

NEWEST = MYSQL_RELEASES[-1]


@pytest.fixture(scope="module")
def servers(module_folder):
    servers = {release: MySQL(module_folder / release, release).start() for release in (NEWEST, MARIADB)}
    for server in servers.values():
        server.sql(
            "CREATE USER varve", "GRANT SELECT, RELOAD, LOCK TABLES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO varve"
        )
    return servers


def test_the_capture_continues_after_transactions_with_tags(folder, servers):
    shop = Shop(folder, servers[NEWEST], None)

    def insert(tag, number):
        shop.sql(f"SET gtid_next = 'AUTOMATIC:{tag}'", f"INSERT INTO good VALUES ({number})")

    insert("first", -1)
    shop.node.start_streaming()
    insert("Second_2", -2)
    shop.catch_up()
    shop.node.kill()
    insert("first", -3)
    shop.node.start()
    shop.catch_up()
    assert [row["id"] for row in shop.messages("dbz.shop.good")] == [-1, -2, 1, 2, -3, 3, 4]
    gtids = json.loads(shop.command("canal", "status", "--json").stdout)["gtids"]
    assert shop.sql(f"SELECT gtid_subtract('{gtids}', '') = @@gtid_executed") == [("1",)]


def test_the_authority_that_mysql_has_created_identifies_the_server(folder, servers):
    shop = Shop(folder, servers[NEWEST], None)
    shop.sql("CREATE USER secured IDENTIFIED BY 'a secret' REQUIRE SSL", "GRANT ALL ON *.* TO secured")
    shop.node.settings |= {"canal.mysql.user": "secured", "canal.mysql.password": "a secret"}
    own, other = shop.server.folder / "data/ca.pem", MySQL(folder / "other").folder / "data/ca.pem"
    both = folder / "both.pem"
    both.write_text((own.read_text() + other.read_text()).replace("\0", ""))
    for authorities in (other, both):
        shop.node.settings["canal.mysql.ca_file"] = str(authorities)
        shop.node.start().wait_until("the refusal", lambda: "was refused" in shop.node.run("status", code=None).stdout)
        shop.node.stop()
    shop.node.settings["canal.mysql.ca_file"] = str(own)
    shop.node.start_streaming()
