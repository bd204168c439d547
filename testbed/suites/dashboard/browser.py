"""Drives headless Chromium for the tests of the dashboard. Needs what testbed/suites/dashboard/setup-browser.sh installs."""
import json

from selenium import webdriver
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import WebDriverWait

from harness.local_cluster import PATIENCE_S


class Browser:
    def __init__(self, host, screenshots, has_script=True):
        options = webdriver.ChromeOptions()
        for argument in ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--window-size=1280,900",
                         "--no-proxy-server", "--disable-background-networking", "--disable-component-update"]:
            options.add_argument(argument)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        options.add_experimental_option("prefs", {
            "download.default_directory": str(screenshots.resolve()),
            "profile.managed_default_content_settings.javascript": 1 if has_script else 2,
        })
        self.driver = webdriver.Chrome(service=webdriver.chrome.service.Service("/usr/bin/chromedriver"), options=options)
        self.root, self.screenshots, self.taken = f"http://{host}/", screenshots, 0

    def open(self, page):
        self.driver.get(self.root + page)
        self.check()
        self.check_width()

    def check_width(self):
        """Fails if the page or one of its tables is wider than the window."""
        cut = self.driver.execute_script("""
            const boxes = [document.documentElement, ...document.querySelectorAll('.scroll')];
            return boxes.filter(box => box.scrollWidth > box.clientWidth + 1).map(box => [box.scrollWidth, box.innerText.slice(0, 80)]);""")
        assert not cut, f"{self.driver.current_url} is cut off: {cut}"

    def check_menu(self):
        """Fails unless the whole menu is in sight on a screen of 1,280 by 800 pixels, of which the browser takes 90."""
        metrics = {"width": 1280, "height": 710, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        cut = self.driver.execute_script("""
            const boxes = [...document.querySelectorAll('body > header, header nav, header nav a')];
            const isCut = box => box.scrollWidth > box.clientWidth + 1 || box.scrollHeight > box.clientHeight + 1;
            return boxes.filter(isCut).map(box => [box.scrollWidth, box.scrollHeight, box.innerText.slice(0, 20)]);""")
        self.driver.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
        assert not cut, f"the menu is cut off: {cut}"

    def expect_refusal(self):
        """Takes the console's entry about an answer that must be an error."""
        errors = [entry["message"] for entry in self.driver.get_log("browser") if entry["level"] == "SEVERE"]
        assert errors and all("status of 40" in message for message in errors), errors

    def check(self):
        errors = [entry for entry in self.driver.get_log("browser") if entry["level"] in ("SEVERE", "WARNING")]
        assert not errors, f"{self.driver.current_url}: {errors}"

    def shot(self, name, is_dark=False):
        scheme = [{"name": "prefers-color-scheme", "value": "dark" if is_dark else "light"}]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": scheme})
        height = self.driver.execute_cdp_cmd("Page.getLayoutMetrics", {})["cssContentSize"]["height"]
        self.driver.set_window_size(1280, min(max(int(height) + 140, 900), 2400))
        self.taken += 1
        assert self.driver.save_screenshot(str(self.screenshots / f"{self.taken:02}-{name}.png"))
        self.driver.set_window_size(1280, 900)
        self.check()

    def narrow_shot(self, name):
        """Takes a dark screenshot as wide as a phone, where tables may scroll, but not the page."""
        metrics = {"width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": "dark"}]})
        self.driver.refresh()
        width = self.driver.execute_script("return document.documentElement.scrollWidth")
        assert width <= 390, f"{self.driver.current_url} is {width} pixels wide on a screen of 390"
        assert self.driver.save_screenshot(str(self.screenshots / f"narrow-{name}.png"))
        self.driver.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})

    def find(self, selector):
        return self.driver.find_element(By.CSS_SELECTOR, selector)

    def text(self, selector="main"):
        return self.find(selector).text

    def click(self, text):
        wait = WebDriverWait(self.driver, PATIENCE_S, 0.05)
        wait.until(lambda _: self.find_text(text), f"there is nothing to click that says {text!r}").click()
        self.check()

    def find_text(self, text):
        path = f"//main//*[self::a or self::button or self::summary][contains(normalize-space(.), {json.dumps(text, ensure_ascii=False)})]"
        return self.driver.find_element(By.XPATH, path)

    def type(self, selector, text):
        """Replaces what is in a field."""
        field = self.find(selector)
        field.clear()
        field.send_keys(text)

    def download(self, link, name):
        """Follows a link to a file, and returns the text of the file."""
        file = self.screenshots / name
        file.unlink(missing_ok=True)
        self.click(link)
        WebDriverWait(self.driver, PATIENCE_S, 0.05).until(lambda _: file.exists(), f"{name} isn't downloaded")
        return file.read_text()

    def until(self, text, selector="main"):
        def has_text(_):
            return text in self.text(selector)
        wait = WebDriverWait(self.driver, PATIENCE_S, 0.05, ignored_exceptions=[Exception])
        wait.until(has_text, f"{selector} doesn't say {text!r}")
