"""The console's Kafka view in a real browser."""

from __future__ import annotations

from coord import blocking
from coord.__main__ import main
from coord.testing import server_in_thread
from tests.integration.browser.console_thread import console_in_thread, expect


def test_a_moving_topic_comes_first_and_is_not_under_replicated(page):
    with server_in_thread() as server, blocking.connect(server.connect_string) as zk:
        topics = blocking.Topics(zk)
        for topic in ("audit", "orders"):
            topics.create(topic, {0: [1]})
            topics.elect_unclean((topic, 0), 1, leader_epoch=0)
        zk.set(
            "/brokers/topics/orders",
            b'{"version":2,"partitions":{"0":[2,1]},"adding_replicas":{"0":[2]},"removing_replicas":{"0":[1]}}',
        )
        zk.create("/brokers/topics/broken", b"<b>")
        registration = blocking.BrokerRegistry(zk).register(blocking.BrokerInfo(1))
        with registration, console_in_thread(server.connect_string) as address:
            page.goto(f"{address}#/kafka")
            expect(page.locator(".topic-name")).to_have_text(["orders", "audit"])
            expect(page.locator(".page-head .badge")).to_have_text(["no controller", "1 moving"])
            expect(page.get_by_text("broken: its record is damaged")).to_be_visible()
            page.locator(".topic-name").first.click()
            expect(page.get_by_role("cell", name="to 2, waiting for broker 2 to register")).to_be_visible()


def test_a_partition_below_its_minimum_is_marked(page):
    with server_in_thread() as server, blocking.connect(server.connect_string) as zk:
        topics = blocking.Topics(zk)
        topics.create("orders", {0: [1]})
        topics.elect_unclean(("orders", 0), 1, leader_epoch=0)
        registry = blocking.BrokerRegistry(zk)
        registration = registry.register(blocking.BrokerInfo(1), disk_id="first", min_in_sync=2)
        with registration, console_in_thread(server.connect_string) as address:
            page.goto(f"{address}#/kafka")
            expect(page.locator(".topic .badge")).to_have_text(["1 under-min-isr"])
            expect(page.locator(".broker .soft")).to_have_text("leads 1 partition · min_in_sync 2")


def test_any_chroot_can_be_entered_and_shows_the_dead_brokers(page, address, zk, root):
    chroot = f"{root}/prod/kafka"
    blocking.Topics(zk, chroot).create("orders", {0: [1, 2]})
    with blocking.BrokerRegistry(zk, chroot).register(blocking.BrokerInfo(1)):
        page.goto(f"{address}#/kafka/missing")
        expect(page.get_by_text("There is no Kafka cluster in /missing.")).to_be_visible()
        page.get_by_label("Chroot").fill(chroot)
        page.keyboard.press("Enter")
        expect(page.locator(".broker", has_text="dead").locator("h2")).to_have_text(["Broker 2"])


def test_an_invalid_chroot_is_named(page, address):
    page.goto(f"{address}#/kafka")
    page.get_by_label("Chroot").fill("/team//kafka")
    page.keyboard.press("Enter")
    expect(page.get_by_role("note")).to_contain_text("Cannot read /team//kafka.")


def test_a_search_through_a_long_queue_has_a_result(page):
    with server_in_thread() as server, blocking.connect(server.connect_string) as zk:
        transaction = zk.transaction()
        transaction.create("/queue")
        for number in range(1000):
            transaction.create(f"/queue/{number}")
        transaction.commit()
        with console_in_thread(server.connect_string) as address:
            page.goto(f"{address}#/kafka")
            expect(page.get_by_text("The last search found no Kafka clusters.")).to_be_visible()


def test_dead_brokers_neither_lead_nor_are_in_sync(page, address, zk, root):
    blocking.Topics(zk, root).create("orders", {0: [1, 2]})
    state = b'{"controller_epoch":1,"leader":1,"version":1,"leader_epoch":0,"isr":[1,2]}'
    zk.create(f"{root}/brokers/topics/orders/partitions/0/state", state, make_parents=True)
    registry = blocking.BrokerRegistry(zk, root)
    cells = page.get_by_role("cell")
    with registry.register(blocking.BrokerInfo(1)):
        page.goto(f"{address}#/kafka{root}")
        page.locator(".topic-name").click()
        expect(cells).to_have_text(["0", "1", "1, 2", "1"])
    expect(cells).to_have_text(["0", "none", "1, 2", "none"])


def test_further_clusters_are_links(page, address, zk, root):
    for number in range(21):
        zk.ensure_path(f"{root}/{number:02}/brokers/ids")
        zk.create(f"{root}/{number:02}/controller_epoch", b"1")
    page.goto(f"{address}#/kafka")
    page.get_by_role("link", name=f"Show the cluster in {root}/20").click()
    expect(page.locator(".cluster .page-head h2")).to_have_text([f"Cluster in {root}/20"])


def test_an_update_keeps_the_focus_and_counts_as_the_command_does(page, address, hosts, zk, root, capsys):
    topics = blocking.Topics(zk, root)
    for topic, broker in [("audit", 1), ("orders", 2)]:
        topics.create(topic, {0: [broker]})
        topics.elect_unclean((topic, 0), broker, leader_epoch=0)
    registry = blocking.BrokerRegistry(zk, root)
    orders = page.locator("summary", has_text="orders")
    with registry.register(blocking.BrokerInfo(1)):
        with registry.register(blocking.BrokerInfo(2)):
            page.goto(f"{address}#/kafka{root}")
            orders.focus()
            expect(orders.locator(".badge")).to_have_count(0)
        expect(page.locator(".topic-name")).to_have_text(["orders", "audit"])
        expect(orders).to_be_focused()
        main(["--server", hosts, "topics", "describe", "--chroot", root])
        assert "1 offline, 1 under-replicated" in capsys.readouterr().out
        expect(orders.locator(".badge")).to_have_text(["1 offline", "1 under-replicated"])
