# Floods a cell on loopback with server creates. Half of the connections obey Retry-After, and half ignore it.
# The first line of standard input has the settings. Each further line is answered with the counts of responses.
# The process ends with its input, or after LIFETIME_S.
import collections
import http.client
import json
import resource
import signal
import ssl
import sys
import threading
import time

LIFETIME_S = 600
# The pause after a failure, and after a refusal whose Retry-After is ignored.
PAUSE_S = 0.5

signal.alarm(LIFETIME_S)
_, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
settings = json.loads(sys.stdin.readline())
tls = ssl.create_default_context(cafile=settings["authority"])
body = json.dumps(
    {"server": {"name": "flood", "flavorRef": "1", "imageRef": settings["image"], "networks": "none"}}
).encode()
headers = {
    "X-Auth-Token": settings["token"],
    "Content-Type": "application/json",
    "OpenStack-API-Version": "compute 2.37",
}
counts = collections.Counter(accepted=0, refused=0, without_retry_after=0)
lock = threading.Lock()
# With hundreds of handshakes at once, this process would miss the deadline of each.
handshakes = threading.Semaphore(8)


def create(connection: http.client.HTTPSConnection, obeys: bool) -> tuple[str, float]:
    """Sends one request. Returns its outcome, and the pause before the next."""
    try:
        if connection.sock is None:
            with handshakes:
                connection.connect()
        connection.request("POST", "/compute/v2.1/servers", body, headers)
        response = connection.getresponse()
        response.read()
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        return type(error).__name__, PAUSE_S
    if response.status == 202:
        return "accepted", 0
    if response.status not in (429, 503):
        return f"status {response.status}", PAUSE_S
    retry_after = response.getheader("Retry-After")
    if retry_after is None:
        return "without_retry_after", PAUSE_S
    return "refused", int(retry_after) if obeys else PAUSE_S


def client(obeys: bool) -> None:
    connection = http.client.HTTPSConnection("127.0.0.1", settings["port"], context=tls)
    while True:
        outcome, pause = create(connection, obeys)
        with lock:
            counts[outcome] += 1
        time.sleep(pause)


threading.stack_size(256 * 1024)
for number in range(settings["connections"]):
    threading.Thread(target=client, args=(number % 2 == 0,), daemon=True).start()
for _line in sys.stdin:
    with lock:
        report = json.dumps(counts)
    print(report, flush=True)
