"""The caches of web frameworks: eight clients at once, through three nodes.

They hide a command that is refused, so only their counts show whether they work.
"""

import subprocess
from concurrent.futures import ThreadPoolExecutor

from django.conf import settings
from django.core.cache import BaseCache, caches

CLIENTS = 8
ROUNDS = 10


def django(ports: list[int]) -> None:
    urls = {str(i): f"redis://127.0.0.1:{ports[i % len(ports)]}/0" for i in range(CLIENTS)}
    backend = "django_redis.cache.RedisCache"
    settings.configure(CACHES={name: {"BACKEND": backend, "LOCATION": url} for name, url in urls.items()})
    caches["0"].set_many({"counted": 0, "locked": 0})

    def work(cache: BaseCache) -> None:
        for _ in range(ROUNDS):
            cache.incr("counted")
            with cache.lock("lock", timeout=60, sleep=0.005):
                cache.set("locked", cache.get("locked") + 1)

    with ThreadPoolExecutor(CLIENTS) as clients:
        list(clients.map(work, caches.all()))
    counts = caches["1"].get_many(["counted", "locked"])
    assert counts == {"counted": CLIENTS * ROUNDS, "locked": CLIENTS * ROUNDS}, counts
    assert caches["2"].delete_pattern("*ed") == 2
    assert caches["0"].keys("*") == []


def laravel(ports: list[int]) -> None:
    def work(i: int) -> list[str]:
        command = ["php", "laravel.php", str(ports[i % len(ports)]), str(ROUNDS)]
        return subprocess.check_output(command, text=True).splitlines()

    with ThreadPoolExecutor(CLIENTS) as clients:
        lines = [line for output in clients.map(work, range(CLIENTS)) for line in output]
    counts = [f"{what} {i + 1}" for what in ("hit", "locked") for i in range(CLIENTS * ROUNDS)]
    assert sorted(lines) == sorted(["added"] + counts + ["limited"] * CLIENTS), lines
