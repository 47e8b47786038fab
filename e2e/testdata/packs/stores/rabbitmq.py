"""Usage: rabbitmq.py HOST PASSWORD declare | put NUMBER | bulk | get [CA]. With a CA's certificate, it uses TLS."""

import ssl
import sys

import pika

host, password, command, *args = sys.argv[1:]
tls = pika.SSLOptions(ssl.create_default_context(cadata=args[0]), host) if command == "get" and args else None
login = pika.PlainCredentials("app", password)
connection = pika.BlockingConnection(pika.ConnectionParameters(host, credentials=login, ssl_options=tls, socket_timeout=3, blocked_connection_timeout=2))
channel = connection.channel()
if command == "declare":
    for name in ("records", "bulk"):
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"})
elif command == "get":  # without acknowledgements, the messages return to the queue
    while (body := channel.basic_get("records")[2]) is not None:
        print(body.decode())
else:
    channel.confirm_delivery()
    channel.basic_publish("", "records" if args else "bulk", args[0] if args else "x" * 4000000, pika.BasicProperties(delivery_mode=2), mandatory=True)
connection.close()
