"""Types into a server, in a browser: through its screen, and through its serial port. Arguments: both addresses, and where pictures go."""

import sys
from pathlib import Path

from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.common.by import By

import chromium
from chromium import until

SCREEN, SERIAL, PICTURES = sys.argv[1], sys.argv[2], Path(sys.argv[3])
WITHIN = 60
# Count pixels of the screen are bright, and how many more there are at least with the text. A cursor that blinks has fewer.
BRIGHT = """
    const canvas = document.querySelector('canvas');
    const pixels = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data;
    return pixels.filter((value, at) => at % 4 === 1 && value > 100).length"""
TEXT = 300

# Browsers do not trust the cell's CA.
driver = chromium.start(PICTURES, ["ignore-certificate-errors"])
try:

    def is_connected() -> bool:
        return not driver.find_element(By.ID, "state").is_displayed()

    driver.get(SCREEN)
    until("the server's screen", lambda: is_connected() and driver.find_elements(By.TAG_NAME, "canvas"), WITHIN)
    assert "token" not in driver.current_url, "the ticket stays in the address"
    driver.find_element(By.TAG_NAME, "canvas").click()
    before = driver.execute_script(BRIGHT)
    typing = ActionChains(driver)
    for key in (*"hello from a browser", Keys.ENTER):
        # As fast as a person: the keyboard of a PC remembers a few keys only.
        typing.send_keys(key).pause(0.15)
    typing.perform()
    until("the typed text on the screen", lambda: driver.execute_script(BRIGHT) > before + TEXT)
    driver.save_screenshot(str(PICTURES / "screen.png"))

    driver.get(SERIAL.replace("wss://", "https://", 1))
    until("the server's serial port", is_connected, WITHIN)

    def shown() -> str:
        return driver.find_element(By.CSS_SELECTOR, ".xterm-rows").text

    ActionChains(driver).send_keys(Keys.ENTER).perform()
    until("a login", lambda: "login:" in shown(), WITHIN)
    ActionChains(driver).send_keys("somebody" + Keys.ENTER).perform()
    until("the password prompt", lambda: "somebody" in shown() and "Password:" in shown(), WITHIN)
    driver.save_screenshot(str(PICTURES / "serial.png"))

    driver.get(SERIAL.replace("wss://", "https://", 1))
    body = driver.find_element(By.TAG_NAME, "body").text
    assert "used already" in body, f"a console URL was accepted twice: {body}"
except Exception:
    driver.save_screenshot(str(PICTURES / "failed.png"))
    raise
finally:
    driver.quit()
