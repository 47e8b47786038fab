#!/usr/bin/env bash
# A quorum queue grows with RabbitMQ from one member to three, survives the loss of its leader, and shrinks again.
# hosts: 3
# pack: rabbitmq
# image: python3-pika
# shellcheck source=e2e/cloudlab/packs.sh
. "$(dirname "$0")/../../cloudlab/packs.sh"

export PYTHONPYCACHEPREFIX=$LAB/pyc PYTHONDONTWRITEBYTECODE=
cat >"$LAB/client.py" <<'END'
import os, random, sys, pika
hosts, command, queue, *args = sys.argv[1:]
credentials = pika.PlainCredentials(os.environ.get("LOGIN", "app"), os.environ["PASSWORD"])
connection = pika.BlockingConnection(pika.ConnectionParameters(random.choice(hosts.split()), credentials=credentials, socket_timeout=1))
channel = connection.channel()
if command == "declare":
    channel.queue_declare(queue, durable=True, arguments={"x-queue-type": args[0], "x-queue-master-locator" if args[0] == "classic" else "x-queue-leader-locator": "client-local"})
elif command == "delete":
    channel.queue_delete(queue)
elif command == "publish":
    channel.confirm_delivery()
    channel.basic_publish("", queue, args[0], pika.BasicProperties(delivery_mode=2), mandatory=True)
else:
    while (body := channel.basic_get(queue)[2]) is not None:
        print(body.decode())
connection.close()
END
amqp() { in_image python3-pika timeout "${SECONDS_PER_CALL:-10}" python3 "$LAB/client.py" "$@"; }
brokers() { instances mq | awk '$2 == "true" { print $4 }' | paste -sd ' '; }
write() { amqp "$(cat "$LAB/brokers")" publish records "$1"; }
records() { SECONDS_PER_CALL=120 amqp "$(brokers)" get records; }
# queue FIELD prints the members in a field of the queue, as the management API reports it.
queue() {
	curl -fsS --noproxy '*' -m 10 -K - "http://$(member_address mq 0):15672/api/queues/%2F/records" <<<"user = app:$PASSWORD" |
		grep -oE "\"$1\":(\"[^\"]*\"|\[[^]]*\])" | grep -oP 'rabbit@m\K\d+'
}
replicas() { [ "$(queue members | wc -l)" -eq "$1" ] && [ "$(queue online | wc -l)" -eq "$1" ] && ready mq "$1"; }
scale() {
	show berth pack upgrade mq -set replicas="$1"
	until_true replicas "$1"
	brokers >"$LAB/brokers"
	acknowledged_more 5
}

say 'One member, without the user guest'
show berth pack install rabbitmq mq -set size=512MiB -set cpu=1 -set memory=512MiB
PASSWORD=$(secret mq/password)
export PASSWORD
brokers >"$LAB/brokers"
until_true amqp "$(brokers)" declare records quorum
! ON=$(member_host mq 0) LOGIN=guest PASSWORD=guest amqp 127.0.0.1 publish records 0 2>/dev/null || fail 'the user guest exists'
first=$(member_alloc mq 0)
start_writer write

say 'Scaling up replicates the queue, and restarts no member'
scale 3
[ "$(member_alloc mq 0)" = "$first" ] || fail 'member 0 was replaced'

say "The leader's host is cut off and returns"
leader=$(member_host mq "$(output_of queue leader)")
ON=$leader until_true amqp 127.0.0.1 publish records 0
isolate "$leader"
touch "$LAB/isolated"
while [ -e "$LAB/isolated" ]; do
	! ON=$leader amqp 127.0.0.1 publish records 0 2>/dev/null || touch "$LAB/two-leaders"
	sleep 1
done &
prober=$!
acknowledged_more 10
until_true mentions 'Connection refused' cloudlab on "$leader" bash -c ': </dev/tcp/127.0.0.1/5672'
rm "$LAB/isolated"
wait $prober
[ ! -e "$LAB/two-leaders" ] || fail 'the isolated member confirmed a message'
note 'the isolated member confirmed nothing, and paused'
rejoin "$leader"
until_true replicas 3
acknowledged_more 10

say 'A member that stays split from the others is not ready until it has restarted'
# A healed partition leaves this state only sometimes.
berth alloc exec "$first" -- rabbitmqctl eval 'mnesia_lib:set({current, db_nodes}, [node()]),
	rabbit_node_monitor ! {mnesia_system_event, {inconsistent_database, running_partitioned_network, hd(nodes())}}.'
until_true mentions 'split from the majority' berth alloc exec "$first" -- bash /local/check.sh ready
until_true ready mq 2
until_true replicas 3
acknowledged_more 5

say 'A rolling upgrade'
echo 'channel_max = 1000' >>"$(copy_pack rabbitmq)/files/rabbitmq.conf"
show berth pack upgrade mq "$LAB/rabbitmq"
[ "$(member_alloc mq 0)" != "$first" ] || fail 'member 0 was not replaced'
acknowledged_more 5

say 'All hosts restart'
restart_all
acknowledged_more 5
until_true replicas 3

say 'Scaling down is refused while a leaving member has a classic queue'
until_true amqp "$(member_address mq 2)" declare local classic
mentions 'classic queue .local.' berth pack upgrade mq -set replicas=1 || fail 'the scale-down was not refused'
until_true amqp "$(brokers)" delete local

say 'Scaling down, and up again on the old volumes'
scale 1
scale 3
stop_writer
check_records records
