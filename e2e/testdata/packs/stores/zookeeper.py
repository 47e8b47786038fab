"""Usage: zookeeper.py HOST PASSWORD put NUMBER | bulk | get [CA]. With a CA's certificate, it uses TLS."""

import sys
from pathlib import Path

from kazoo.client import KazooClient

host, password, command, *args = sys.argv[1:]
tls = command == "get" and bool(args)
if tls:
    Path("/tmp/ca.pem").write_text(args[0])
login = {"mechanism": "DIGEST-MD5", "username": "app", "password": password} if password else None
zk = KazooClient(f"{host}:{2281 if tls else 2181}", timeout=20, sasl_options=login, use_ssl=tls, ca="/tmp/ca.pem" if tls else None)
zk.start(timeout=10)
if command == "put":
    zk.ensure_path_async(f"/records/{args[0]}").get(timeout=10)
elif command == "bulk":
    zk.create_async("/bulk", b"x" * 900000, sequence=True).get(timeout=10)
else:
    zk.sync("/")
    print("\n".join(zk.get_children("/records") if zk.exists("/records") else []))
zk.stop()
