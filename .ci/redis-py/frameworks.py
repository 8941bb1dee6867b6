"""Tests the caches, locks and limiters of web frameworks with eight concurrent clients on three nodes.

The frameworks hide failed commands, so only their counts show whether they work.
"""

import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import redis
from django.conf import settings
from django.core.cache import BaseCache, caches

CLIENTS = 8
ROUNDS = 10


def django(ports: list[int]) -> None:
    urls = {str(i): f"redis://127.0.0.1:{ports[i % len(ports)]}/2" for i in range(CLIENTS)}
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

    others = [redis.Redis(port=ports[0], db=db) for db in (0, 3)]
    for other in others:
        other.set("not Django's", 1)
    pages = {f"page {i}": i for i in range(20)}
    caches["0"].set_many(pages)
    assert caches["1"].get_many(list(pages)) == pages
    caches["2"].clear()
    assert caches["1"].get_many(list(pages)) == {}
    assert all(other.exists("not Django's") for other in others)


def php(script: str, ports: list[int], *args: int, clients: int = CLIENTS) -> list[str]:
    """Runs a script once for each client, all at once, and returns the lines that they print."""

    def work(i: int) -> list[str]:
        command = ["php", script, str(ports[i % len(ports)]), *map(str, args)]
        return subprocess.check_output(command, text=True, timeout=120).splitlines()

    with ThreadPoolExecutor(clients) as pool:
        return [line for output in pool.map(work, range(clients)) for line in output]


def laravel(ports: list[int]) -> None:
    lines = php("laravel.php", ports, ROUNDS)
    counts = [f"{what} {i + 1}" for what in ("hit", "locked") for i in range(CLIENTS * ROUNDS)]
    assert sorted(lines) == sorted(["added"] + counts + ["limited"] * CLIENTS), lines


def laravel_throttle(ports: list[int]) -> None:
    limit = 25
    # One client opens the windows first, because Laravel may reset a window that several clients open at once.
    assert php("throttle.php", ports, 1, limit, clients=1) == ["allowed"]
    left = limit - 1
    decisions = Counter(php("throttle.php", ports, ROUNDS, limit))
    assert decisions == {"allowed": left, "throttled": CLIENTS * ROUNDS - left, "locked out": CLIENTS}, decisions
    assert redis.Redis(port=ports[0]).type("redis-db1/api") == b"hash"


def symfony_lock(ports: list[int]) -> None:
    lines = php("symfony.php", ports, ROUNDS)
    counts = [str(i + 1) for i in range(CLIENTS * ROUNDS)]
    assert sorted(lines) == sorted(counts + ["shared"] * CLIENTS), lines
