"""Tests of the console of a broker with a token, in the order in which a person would use it."""

import pytest

from harness import logins

from .console import SETTINGS

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("console")]

USER, PASSWORD = "zoë", "a: pässword"


@pytest.fixture(scope="module")
def broker(module_testbed, browser):
    # The browser does not know the cluster's CA.
    browser.cdp("Security.setIgnoreCertificateErrors", {"ignore": True})
    return module_testbed.ouzel(settings=SETTINGS, extra=["--secure"])


def test_only_the_right_password_logs_in_and_no_script_reads_the_session(console, browser, broker):
    page(console, "topics")
    log_in(console, "admin", "wrong")
    browser.see("The user name or password is wrong.")
    browser.screenshot("login")
    ouzel(console, "topic", "create", "orders")
    ouzel(console, "topic", "create", "salaries")
    log_in(console, "admin", logins.admin_of(broker.binary, f"{broker.data}/token").password)
    browser.see("salaries")
    browser.see("admin", "#account")
    assert browser.run("return document.cookie") == "", "scripts see no cookie"


def test_a_user_gets_a_role_and_an_acl_is_added_and_deleted(console, browser):
    browser.click("#nav a[href='#/access']")
    browser.click("#user")
    browser.type("#user-name", USER)
    browser.type("#user-password", "a first password")
    browser.click("dialog .main")
    browser.see(f"Created user {USER}.")
    browser.see("SCRAM-SHA-256, SCRAM-SHA-512")
    browser.click("#password")
    browser.type("#user-name", USER)
    browser.type("#user-password", PASSWORD)
    browser.click("dialog .main")
    browser.see(f"Changed the password for {USER}.")
    browser.click("#preset")
    browser.type("#preset-user", USER)
    browser.type("#preset-topics", "ord*")
    browser.click("dialog .main")
    browser.see("Granted the producer role")
    browser.see("topic prefix ord")
    browser.click("#acl")
    browser.type("#acl-user", "*")
    browser.type("#acl-name", "salaries")
    browser.click("dialog .main")
    browser.see("Added the ACL.")
    browser.see("topic salaries")
    browser.screenshot("access")
    delete(console, "the ACL “allow User:* read on topic salaries")


def test_a_topic_lists_exactly_the_acls_that_apply_to_it_with_denies_first(console, browser):
    page(console, "topics/salaries")
    browser.click(".tabs a[href$=acls]")
    browser.see("No ACLs apply to this topic")

    for user, *resource in (
        ("shorter", "--topic", "sal"),
        ("longer", "--topic-prefix", "salaries-"),
        ("group", "--group", "salaries"),
        ("audit", "--topic", "*"),
        ("hr", "--topic", "salaries"),
        ("intern", "--topic-prefix", "sal", "--deny"),
    ):
        ouzel(console, "acl", "add", "--user", user, "--operation", "read", *resource)
    console.cells("Topic ACLs", "Principal", ["User:intern", "User:audit", "User:hr"])
    console.cells("Topic ACLs", "Permission", ["deny", "allow", "allow"])
    console.cells("Topic ACLs", "Pattern type", ["prefixed", "wildcard", "literal"])
    browser.screenshot("topic-acls")


def test_another_user_sees_only_its_own_topics_and_pages(console, browser):
    page(console, "topics")
    browser.click("#logout")
    log_in(console, USER, PASSWORD)
    browser.see("orders")
    assert "salaries" not in browser.find("main").text, "the other topic is hidden"
    assert browser.find("#nav").text.split() == ["Topics", "Schemas", "Groups", "Queues", "Transactions"], (
        "the pages of the cluster are hidden"
    )
    page(console, "topics/salaries")
    browser.see(f"User:{USER} is not authorized for describe on topic salaries")


def test_a_producer_is_offered_only_its_own_actions(console, browser):
    assert offered(console, "topics", "orders") == ["Create topic"]
    browser.click("#create")
    browser.find("dialog")
    assert console.texts("#create-retention :checked") == ["cluster default"], "the cluster's settings stay hidden"
    assert offered(console, "topics/orders", "End offset") == ["Produce a message"]
    assert "Messages" not in console.texts(".tabs a")
    browser.screenshot("producer")


def test_a_user_who_may_not_view_acls_sees_their_own_permissions_instead(console, browser):
    page(console, "topics/orders/acls")
    browser.see("You need describe permission on the cluster")
    browser.see("write", ".empty")
    assert "ACLs" not in console.texts(".tabs a")


def test_a_reader_is_offered_an_action_only_after_it_gets_the_acl(console, browser):
    ouzel(console, "acl", "add", "--user", USER, "--preset", "reader", "--topic", "salaries", "--group", "*")
    ouzel(console, "quota", "set", "--user", "batch", "--produce", "1MiB")
    ouzel(console, "group", "reset-offsets", "payroll", "--topic", "salaries", "--to-earliest", "--execute")
    browser.see("Quotas", "#nav")
    for hash_, text in (
        ("topics/salaries", "Showing"),
        ("topics/salaries/partitions", "End offset"),
        ("topics/salaries/settings", "retention.ms"),
        ("groups/payroll", "Assignor"),
        ("groups/payroll/settings", "consumer.session.timeout.ms"),
        ("configuration", "num.partitions"),
        ("access", "SCRAM"),
        ("quotas", "user batch"),
    ):
        assert offered(console, hash_, text) == [], hash_

    ouzel(console, "acl", "add", "--user", USER, "--operation", "alter-configs", "--cluster")
    browser.see("Add a quota")
    ouzel(console, "acl", "add", "--user", USER, "--operation", "delete", "--topic", "salaries")
    assert offered(console, "topics/salaries/partitions", "End offset") == ["Empty topic", "Delete topic"]


def test_the_session_of_a_deleted_user_ends(console, browser):
    ouzel(console, "user", "delete", USER)
    browser.find("#login-user")


def ouzel(console, *words):
    return console.broker.run(*words, "--token-file", f"{console.broker.data}/token")


def page(console, hash_):
    console.browser.driver.get(f"https://{console.broker.admin}/#/{hash_}")


def offered(console, hash_, text):
    """Returns the changes that a page offers, once it shows the text."""
    page(console, hash_)
    console.browser.see(text)
    return console.texts(".actions button:not([hidden]), td button, #produce")


def log_in(console, user, password):
    console.browser.type("#login-user", user)
    console.browser.type("#login-password", password)
    console.browser.click(".login button")


def delete(console, subject):
    console.browser.click(f"button[aria-label^='Delete {subject}']")
    console.browser.driver.switch_to.alert.accept()
    console.browser.see(f"Deleted {subject}")
