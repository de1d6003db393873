"""The picture of a cluster of three nodes, and the changes that begin there."""

import os
import shlex

import pytest
from playwright.sync_api import expect

from ..cluster.files import STRIPE, FilesCluster
from ..harness import VARVE, run, wait
from .client import Client, url
from .test_access import change, link, sign_in
from .test_storage import outcome, showing

pytestmark = pytest.mark.long


@pytest.fixture
def cluster(folder):
    with FilesCluster(folder).start() as cluster:
        cluster.wait_for_disks()
        cluster.store("/film", os.urandom(8 * STRIPE))
        cluster.wait_for_redundancy()
        yield cluster


def card(page, node):
    return page.get_by_role("listitem", name=node.name, exact=True)


def test_an_open_page_follows_the_loss_of_the_leader_and_its_replacement(cluster, page):
    lost, watched = cluster.leader(), cluster.followers()[0]
    page.goto(url(watched, "/cluster"))
    expect(card(page, watched)).to_contain_text("If it fails, writes continue")
    page.evaluate("window.isSameDocument = true")

    cluster.destroy(lost)
    expect(card(page, lost)).to_contain_text("unreachable")
    expect(card(page, cluster.leader())).to_contain_text("writes the log")
    expect(card(page, watched)).to_contain_text("If it fails, writes stop")
    assert page.evaluate("window.isSameDocument")

    card(page, lost).get_by_role("link", name="Replace").click()
    expect(page.locator("main pre")).to_have_count(3)
    create, join, _ = (shlex.split(text)[1:] for text in page.locator("main pre").all_inner_texts())

    def follow_the_steps():
        token = run([VARVE, *create]).stdout.strip()
        return lost.run(*(token if word == "TOKEN" else word for word in join[: join.index("--config")]), *lost.arguments())

    wait("the join", follow_the_steps, ignoring=AssertionError)
    lost.launch()
    expect(card(page, lost)).to_contain_text("in sync")
    showing(Client(watched), "/stripes", "Whole 8")
    showing(Client(lost), "/cluster", "healthy")


def test_the_leader_hands_over_on_its_own_page(cluster, page):
    leader, successor = cluster.leader(), cluster.followers()[0]
    page.goto(url(leader, "/cluster"))
    card(page, successor).get_by_role("link", name="Make leader").click()
    page.get_by_role("dialog").get_by_role("button", name="Make leader").click()
    page.get_by_role("dialog").get_by_role("link", name="Close").click()
    expect(card(page, successor)).to_contain_text("writes the log")
    expect(card(page, leader)).to_contain_text("in sync")


def test_a_node_that_files_need_is_removed_through_a_follower_only_after_its_drain(cluster):
    watched, leaving = cluster.followers()
    client, node = Client(watched), {"node": leaving.name}
    assert "8 can lose no further disk" in client.get(f"/actions/remove-node?node={leaving.name}").text
    assert "8 stripes of files" in client.act("remove-node", node, status=422, _confirmation=leaving.name).text

    preview = client.get(f"/actions/drain-node?node={leaving.name}")
    assert "1.00 MiB in 8 stripes" in preview.text and "It fits. 8 stripes will get fewer data chunks" in preview.text
    showing(client, client.submit(preview).url, "No chunks are left")
    client.act("remove-node", node, _confirmation=leaving.name)
    showing(client, "/cluster", "In sync 2 of 2")
    assert outcome(client, "check-files").startswith("clean 8 stripes")


def test_a_forced_removal_needs_the_right_node_and_shows_its_risk_at_once(cluster):
    leader, name = cluster.leader(), cluster.followers()[0].name
    manager = sign_in(leader, link(leader, "--right=manage"))
    assert "needs the right node" in change(manager, "DELETE", f"/nodes/{name}?force=true", None).expect(403).html
    text = Client(leader).act("remove-node", {"node": name}, _confirmation=name, force=True).text
    assert "has been removed" in text and "Cluster healthy" not in text


def test_disks_stay_with_their_node_when_it_takes_the_name_of_another(cluster):
    leader, (kept, lost) = cluster.leader(), cluster.followers()
    client = Client(leader)
    change(client, "PATCH", f"/nodes/{lost.name}", {"name": "old"}).expect(200)
    change(client, "PATCH", f"/nodes/{kept.name}", {"name": lost.name}).expect(200)
    lost.kill()
    showing(client, "/cluster", "old:a offline")
    showing(client, "/cluster", f"{lost.name}:a online")
    replace = next(target for target in client.get(f"/cluster/nodes/{kept.name}").links if "replace-disk" in target)
    assert f"Replace the disk {lost.name}:a" in client.get(replace).text
