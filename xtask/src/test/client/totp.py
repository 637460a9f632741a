"""An authenticator app."""

import base64
import hmac
import time

STEP_SECONDS = 30


class Authenticator:
    def __init__(self, key: str) -> None:
        self.secret = base64.b32decode(key.replace(" ", ""))
        self.used_step = 0

    def next_passcode(self) -> str:
        """A passcode works once, so this may wait for the next."""
        time.sleep(max(0, (self.used_step + 1) * STEP_SECONDS - time.time()))
        self.used_step = int(time.time()) // STEP_SECONDS
        digest = hmac.digest(self.secret, self.used_step.to_bytes(8), "sha1")
        return f"{(int.from_bytes(digest[digest[-1] & 15 :][:4]) & 0x7FFFFFFF) % 1_000_000:06}"
