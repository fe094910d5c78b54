"""A browser without a window, controlled with selenium."""

import base64
import json
import os
from urllib.parse import urlsplit

from selenium import webdriver
from selenium.common.exceptions import TimeoutException
from selenium.webdriver.common.by import By
from selenium.webdriver.support.expected_conditions import alert_is_present
from selenium.webdriver.support.ui import WebDriverWait

from .console import SCREENSHOTS

# Time limit for a page, long enough for slow machines.
PATIENCE_S = 30
SCREENSHOT_HEIGHT_MAX = 1800


class Browser:
    """One session of Chromium. Keeps all messages of its console and all addresses that it requested."""

    def __init__(self, driver, log):
        options = webdriver.ChromeOptions()
        # Chromium has no sandbox as root, and the /dev/shm of a container may be too small.
        for argument in (
            "--headless=new",
            "--disable-dev-shm-usage",
            "--disable-gpu",
            "--hide-scrollbars",
            "--force-device-scale-factor=1",
            "--no-proxy-server",
            "--host-resolver-rules=MAP *.example 127.0.0.1",
            *(["--no-sandbox"] if os.geteuid() == 0 else []),
        ):
            options.add_argument(argument)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
        self.driver = webdriver.Chrome(options, webdriver.ChromeService(driver, log_output=log))
        self.run, self.cdp = self.driver.execute_script, self.driver.execute_cdp_cmd
        self.said, self.asked = [], []
        # The addresses whose pages the tests have opened.
        self.opened = set()

    def size(self, width, height):
        self.cdp(
            "Emulation.setDeviceMetricsOverride",
            {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 700},
        )

    def scheme(self, name):
        self.cdp("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": name}]})

    def until(self, what, script, *arguments):
        """Waits until the body of a function returns a true value in the page, and returns it."""
        return self.wait(what, lambda: self.run(script, *arguments))

    def wait(self, what, condition):
        """Waits until a function returns a true value, and returns it."""
        try:
            return WebDriverWait(self.driver, PATIENCE_S, 0.03).until(lambda _: condition())
        except TimeoutException:
            raise AssertionError(f"{what}: not so within {PATIENCE_S} s") from None

    def see(self, text, where="main"):
        """Waits until the page shows this text."""
        script = "return document.querySelector(arguments[0])?.innerText.includes(arguments[1])"
        self.until(f"“{text}” is shown in {where}", script, where, text)

    def find(self, selector):
        self.until(f"{selector} is there", "return document.querySelector(arguments[0]) !== null", selector)
        return self.driver.find_element(By.CSS_SELECTOR, selector)

    def click(self, selector):
        self.find(selector).click()

    def act(self, label):
        """Clicks the button with this label. A refresh may replace it, so one script finds it and clicks it."""
        self.until(
            f"“{label}” is offered",
            """const button = [...(document.querySelector("dialog") ?? document).querySelectorAll("button")]
            .find((node) => (node.ariaLabel ?? node.textContent) === arguments[0] && !node.disabled && node.checkVisibility());
            button?.click(); return Boolean(button)""",
            label,
        )

    def type(self, selector, text):
        element = self.find(selector)
        element.clear()
        element.send_keys(text)

    def choose(self, selector, value):
        script = """const node = document.querySelector(arguments[0]); node.value = arguments[1];
                    node.dispatchEvent(new Event("change", { bubbles: true })); return node.value === arguments[1]"""
        self.find(selector)
        assert self.run(script, selector, value), f"{selector} has no choice {value}"

    def confirm(self):
        """Waits for a question of the page, and agrees. Returns the question."""
        alert = WebDriverWait(self.driver, PATIENCE_S, 0.03).until(alert_is_present())
        question = alert.text
        alert.accept()
        return question

    def press(self, *keys):
        """Presses keys one after the other, with the current focus."""
        webdriver.ActionChains(self.driver, duration=0).send_keys(*keys).perform()

    def screenshot(self, name):
        """Saves a screenshot of the page, also below the screen."""
        width, height = self.run("return [innerWidth, Math.max(innerHeight, document.documentElement.scrollHeight)]")
        clip = {"x": 0, "y": 0, "width": width, "height": min(height, SCREENSHOT_HEIGHT_MAX), "scale": 1}
        data = self.cdp(
            "Page.captureScreenshot",
            {"format": "png", "optimizeForSpeed": True, "captureBeyondViewport": True, "clip": clip},
        )["data"]
        with open(f"{SCREENSHOTS}/{name}.png", "wb") as file:
            file.write(base64.b64decode(data))

    def listen(self):
        """Collects the messages and requests of the browser since the last call."""
        self.said += [(entry["level"], entry["message"]) for entry in self.driver.get_log("browser")]
        for entry in self.driver.get_log("performance"):
            message = json.loads(entry["message"])["message"]
            if message["method"] == "Network.requestWillBeSent":
                self.asked.append(message["params"]["request"]["url"])

    def hosts(self):
        return {urlsplit(url).netloc for url in self.asked if not url.startswith(("data:", "about:", "chrome:"))}
