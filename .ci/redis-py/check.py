# Starts three nodes in DIR, which contains the binary, and checks the replies that redis-py gets from each.
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import frameworks
import redis

directory = sys.argv[1]
rules = {"linux": "md5 % 2 == 0", "mac": "sha1 % 3 == 0", "android": "otherwise"}


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as s:
        return s.getsockname()[1]


def await_listener(port):
    while True:
        try:
            socket.create_connection(("127.0.0.1", port)).close()
            return
        except ConnectionRefusedError:
            pass


def start():
    ports = {name: free_port() for name in rules}
    with open(f"{directory}/three.toml", "w") as file:
        file.write('name = "three"\nepoch = 1\n')
        for name, rule in rules.items():
            file.write(f'[[node]]\nname = "{name}"\nrule = "{rule}"\ntcp = "127.0.0.1:{ports[name]}"\ndata = "{name}"\n')
    nodes = {}
    for name, port in ports.items():
        nodes[name] = subprocess.Popen([f"{directory}/dht", "-c", f"{directory}/three.toml", "node", name, "--no-bus"], stdout=subprocess.DEVNULL)
        await_listener(port)
    return ports, nodes


def equal(got, want):
    assert got == want, f"got {got!r}, want {want!r}"


def check(port, prefix):
    client = redis.Redis(port=port, client_name="ci")
    keys = [f"{prefix}:{i}" for i in range(20)]
    assert client.mset({key: f"value of {key}" for key in keys})
    equal(client.mget(keys), [f"value of {key}".encode() for key in keys])
    equal(client.get(f"{prefix}:nothing"), None)
    equal(client.set(keys[0], "again", ex=100, nx=True), None)
    equal(client.set(keys[0], b"\x00\xff\r\n", ex=100), True)
    equal(client.get(keys[0]), b"\x00\xff\r\n")
    equal(client.ttl(keys[0]), 100)
    with client.pipeline(transaction=False) as pipe:
        equal(pipe.incr(f"{prefix}:n").incrby(f"{prefix}:n", 41).get(f"{prefix}:n").execute(), [1, 42, b"42"])
    equal(client.pipeline().incr(f"{prefix}:one").expire(f"{prefix}:one", 100).delete(f"{prefix}:one").execute(), [1, True, 1])
    equal(client.pipeline().incr(f"{prefix}:tx").set(keys[1], "other").delete(f"{prefix}:tx").execute(), [1, True, 1])
    equal(client.transaction(lambda pipe: (pipe.get(keys[2]), pipe.multi(), pipe.append(keys[2], "!")), keys[2]), [len(f"value of {keys[2]}") + 1])
    refused(lambda: client.set(keys[1], b"x" * 20_000_000), "TOOLARGE")
    equal(client.get(keys[1]), b"other")
    equal(client.dbsize(), len(list(client.scan_iter(match=f"{prefix}:*", count=3))))
    equal(client.delete(*keys, f"{prefix}:n"), 21)
    with client.monitor() as monitor:
        client.set(keys[0], 'a "quoted"\nvalue')
        shown = monitor.next_command()
        while shown["command"].startswith(("CLIENT SETNAME", "DHT ")):  # commands of other connections
            shown = monitor.next_command()
        equal(shown["command"].split(" ", 2)[:2], ["SET", keys[0]])
        equal(shown["client_type"], "tcp")
    equal(client.delete(keys[0]), 1)
    client.close()


def introspect(port):
    client = redis.Redis(port=port, client_name="ci")
    info = client.info()
    equal((info["cluster_enabled"], info["uptime_in_days"], info["arch_bits"] in (32, 64)), (0, 0, True))
    assert info["used_cpu_user"] + info["used_cpu_sys"] > 0, info
    equal(client.info("commandstats")["cmdstat_info"]["calls"] > 0, True)
    me = client.client_info()
    equal((me["name"], me["user"], me["cmd"], me["db"]), ("ci", "default", "client|info", 0))
    equal([c["name"] for c in client.client_list(client_id=[str(me["id"])])], ["ci"])
    equal(client.client_list(_type="replica"), [])
    equal(client.client_tracking_off(), b"OK")
    equal(client.config_get("appendonly"), {"appendonly": "yes"})
    refused(lambda: client.execute_command("FLUSHALL", "FOO"), "syntax error")
    refused(lambda: client.execute_command("CONFIG", "GET_XX"), "unknown subcommand")
    client.close()


def lock(ports):
    """Runs eight concurrent clients on three nodes. The lock of redis-py uses three Lua scripts."""
    inside = []

    def work(i):
        client = redis.Redis(port=ports[i % len(ports)])
        for _ in range(3):
            with client.lock("redis-py:lock", timeout=60, sleep=0.005, blocking_timeout=60) as held:
                inside.append(i)
                assert held.extend(10) and held.reacquire() and held.owned()
                equal(inside, [i])
                inside.clear()
        client.close()

    with ThreadPoolExecutor(8) as clients:
        list(clients.map(work, range(8)))


def refused(send, reason):
    try:
        got = send()
    except redis.ResponseError as e:
        assert reason in str(e), e
    else:
        raise AssertionError(f"got {got!r}, want an error")


def owner_offline(ports, nodes):
    nodes["android"].kill()
    nodes["android"].wait()
    try:
        redis.Redis(port=ports["linux"]).get("greeting")
    except redis.ResponseError as e:
        assert str(e).startswith("OWNEROFFLINE android "), e
    else:
        raise AssertionError("GET succeeded with the owner down, want OWNEROFFLINE")


ports, nodes = start()
try:
    for name, port in ports.items():
        check(port, f"redis-py:{name}")
        introspect(port)
    lock(list(ports.values()))
    frameworks.django(list(ports.values()))
    frameworks.laravel(list(ports.values()))
    frameworks.laravel_throttle(list(ports.values()))
    frameworks.symfony_lock(list(ports.values()))
    owner_offline(ports, nodes)
    print(f"redis-py {redis.__version__}, Django, Laravel and Symfony: all three nodes answer as they should")
finally:
    for node in nodes.values():
        node.terminate()
        node.wait()
