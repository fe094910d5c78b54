"""The checks of the console of a broker with a token, in the order in which a person would use it."""
import os

from harness import logins
from suites.console.checks import expect

USER, PASSWORD = "zoë", "a: pässword"


class Checks:
    def __init__(self, browser, broker, pictures):
        self.browser, self.broker, self.pictures = browser, broker, pictures
        self.token = os.path.join(broker.data, "token")
        # The browser does not know the cluster's authority.
        browser.cdp("Security.setIgnoreCertificateErrors", {"ignore": True})

    def ouzel(self, *words):
        return self.broker.run(*words, "--token-file", self.token)

    def page(self, hash_):
        self.browser.driver.get(f"https://{self.broker.admin}/#/{hash_}")

    def log_in(self, user, password):
        self.browser.type("#login-user", user)
        self.browser.type("#login-password", password)
        self.browser.click(".login button")

    def delete(self, subject):
        self.browser.click(f"button[aria-label^='Delete {subject}']")
        self.browser.driver.switch_to.alert.accept()
        self.browser.see(f"Deleted: {subject}")

    def login(self):
        """A stranger sees only the form. A wrong password is refused, and no script can read the session."""
        self.page("topics")
        self.log_in("admin", "wrong")
        self.browser.see("The user or the password is wrong.")
        self.browser.screenshot(f"{self.pictures}/login.png")
        self.ouzel("topic", "create", "orders")
        self.ouzel("topic", "create", "salaries")
        self.log_in("admin", logins.admin_of(self.broker.binary, self.token).password)
        self.browser.see("salaries")
        self.browser.see("admin", "#account")
        expect(self.browser.run("return document.cookie") == "", "scripts see no cookie")

    def access(self):
        """A user is created and gets a role, and an ACL is added and deleted."""
        browser = self.browser
        browser.click("#nav a[href='#/access']")
        browser.click("#user summary")
        browser.type("#user-name", USER)
        browser.type("#user-password", PASSWORD)
        browser.click("#user button.main")
        browser.see("SCRAM-SHA-256, SCRAM-SHA-512")
        browser.click("#preset summary")
        browser.type("#preset-user", USER)
        browser.type("#preset-topics", "ord*")
        browser.click("#preset button")
        browser.see("topic prefix ord")
        browser.click("#acl summary")
        browser.type("#acl-user", "*")
        browser.type("#acl-name", "salaries")
        browser.click("#acl button")
        browser.see("topic salaries")
        browser.screenshot(f"{self.pictures}/access.png")
        self.delete("the ACL “allow User:* read on topic salaries")

    def filtered(self):
        """After a logout, another user sees only its own topics and pages."""
        browser = self.browser
        self.page("topics")
        browser.click("#logout")
        self.log_in(USER, PASSWORD)
        browser.see("orders")
        expect("salaries" not in browser.find("main").text, "the other topic is hidden")
        expect(browser.find("#nav").text.split() == ["Topics", "Groups", "Transactions"], "the pages of the cluster are hidden")
        self.page("topics/salaries")
        browser.see(f"User:{USER} lacks describe on topic salaries")

    def revoked(self):
        """The session of a deleted user ends."""
        self.ouzel("user", "delete", USER)
        self.browser.find("#login-user")


ALL = ["login", "access", "filtered", "revoked"]
