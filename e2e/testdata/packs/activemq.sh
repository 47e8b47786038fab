#!/usr/bin/env bash
# ActiveMQ keeps its messages through an upgrade, and forwards them in a network of two brokers.
# hosts: 2
# pack: activemq
# image: python3-stomp
# shellcheck source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"

export PYTHONPYCACHEPREFIX=$LAB/pyc PYTHONDONTWRITEBYTECODE=
cat >"$LAB/client.py" <<'END'
import os, queue, sys, stomp
host, command, *numbers = sys.argv[1:]
events = queue.Queue()
class Listener(stomp.ConnectionListener):
    on_message = on_receipt = staticmethod(events.put)
c = stomp.Connection12([(host, 61613)])
c.set_listener("", Listener())
c.connect("app", os.environ["PASSWORD"], wait=True)
if command == "send":
    for n in numbers:
        c.send("/queue/records", n, persistent="true", receipt=n)
        events.get()
else:
    c.subscribe("/queue/records", "s", ack="client-individual")
    frames = [events.get() for _ in numbers]
    assert sorted(f.body for f in frames) == sorted(numbers), [f.body for f in frames]
    for f in frames:
        c.ack(f.headers["ack"], receipt=f.body)
        events.get()
c.disconnect()
END
# stomp MEMBER send|expect NUMBER...
stomp() { show in_image python3-stomp timeout 120 python3 "$LAB/client.py" "$(member_address mq "$1")" "${@:2}"; }
# openwire MEMBER COMMAND... runs ActiveMQ's own client.
openwire() {
	in_image PACK:activemq timeout 120 java -XX:TieredStopAtLevel=1 -Dactivemq.home=/usr/share/activemq -jar /usr/share/activemq/bin/activemq.jar "${@:2}" \
		--brokerUrl "tcp://$(member_address mq "$1"):61616" --user app --password "$PASSWORD" --destination queue://records
}

say 'One broker, which requires the password'
show berth pack install activemq mq -set size=512MiB -set cpu=1 -set memory=384MiB
PASSWORD=$(secret mq/password)
export PASSWORD
! PASSWORD=wrong stomp 0 send 0 2>/dev/null || fail 'a wrong password was accepted'
stomp 0 send {1..10}
openwire 0 producer --messageCount 1 --message 11 >/dev/null

say 'An upgrade keeps the messages'
first=$(member_alloc mq 0)
echo '# changed' >>"$(copy_pack activemq)/files/start.sh"
show berth pack upgrade mq "$LAB/activemq"
second=$(member_alloc mq 0)
[ "$second" != "$first" ] || fail 'the broker was not replaced'

say 'A second broker exchanges messages with the first, which does not restart'
show berth pack upgrade mq -set replicas=2
[ "$(member_alloc mq 0)" = "$second" ] || fail 'broker 0 was replaced'
stomp 1 expect {1..11}
stomp 1 send {12..15}
stomp 0 expect {12..15}

say 'The messages of a removed broker return with it'
stomp 1 send {16..20}
show berth pack upgrade mq -set replicas=1
show berth pack upgrade mq -set replicas=2
stomp 0 expect {16..20}
