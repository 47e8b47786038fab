"""Usage: memcached.py HOSTS PASSWORD put NUMBER | get LAST. A record is on the host with the index NUMBER modulo their count."""

import sys

import pymemcache

hosts, password, command, number = sys.argv[1:]


def connect(host: str) -> pymemcache.Client:
    client = pymemcache.Client((host, 11211), connect_timeout=3, timeout=10, default_noreply=False)
    client.set("auth", f"app {password}")
    return client


if command == "put":
    assert connect(hosts.split()[int(number) % len(hosts.split())]).set(number, number)
else:
    for name in hosts.split():
        for value in connect(name).get_many([str(n) for n in (*range(int(number) + 1), 999999)]).values():
            print(value.decode())
