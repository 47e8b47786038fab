"""Usage: activemq.py HOST PASSWORD QUEUE send BODY... | bulk | browse | expect BODY..."""

import queue
import sys

import stomp

host, password, name, command, *bodies = sys.argv[1:]
events: "queue.Queue[stomp.utils.Frame]" = queue.Queue()
listener = stomp.ConnectionListener()
listener.on_message = listener.on_receipt = listener.on_error = events.put


def receive() -> stomp.utils.Frame:
    frame = events.get(timeout=20)
    assert frame.cmd != "ERROR", frame.headers
    return frame


c = stomp.Connection12([(host, 61613)], reconnect_attempts_max=1, timeout=20)
c.set_listener("", listener)
c.connect("app", password, wait=True)
if command == "browse":
    c.subscribe(f"/queue/{name}", "s", browser="true")
    while (message := receive()).headers.get("browser") != "end":
        print(message.body)
elif command == "expect":
    c.subscribe(f"/queue/{name}", "s", ack="client-individual")
    frames = [receive() for _ in bodies]
    assert sorted(f.body for f in frames) == sorted(bodies), [f.body for f in frames]
    for f in frames:
        c.ack(f.headers["ack"], receipt=f.body)
        receive()
else:
    for body in bodies or ["x" * 4000000]:
        c.send(f"/queue/{name}", body, persistent="true", receipt="sent")
        receive()
c.disconnect()
