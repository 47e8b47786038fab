# RabbitMQ passes the conformance checks, with pika, a quorum queue and publisher confirms.
# hosts: 3
# pack: rabbitmq
# image: python3-pika python3-stomp
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2016,SC2034,SC2317 source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"

pack=rabbitmq tls_port=5671 private_port=25672 partitioned=1 client_packages='python3-pika python3-stomp' values=(-set size=512MiB -set cpu=500m -set memory=512MiB)
metric='^rabbitmq_queues [0-9]' unusual_password=$'a "b" \\c \'d\' #{1} ${e}'

amqp() { python_client rabbitmq.py "$(endpoint "$1")" "$(password "$1")" "${@:2}"; }
prepare() { amqp "$1" declare; }
put() { amqp "$1" put "$2"; }
put_bulk() { amqp "$1" bulk; }
records() { amqp "$1" get; }

# A member's metrics count only the queues that it leads.
queue_counts() { for i in $(seq 0 $((members - 1))); do scrape db "$(member_address db "$i")" | grep '^rabbitmq_queues '; done; }

step_special() {
	note 'The metrics count the queues'
	until_true mentions '^rabbitmq_queues [1-9]' queue_counts
	queue_counts
	note 'AMQP and the management UI have TLS, and the tools find their member'
	berth pack run db ca >"$LAB/ca.pem"
	over_tls() { amqp db get "$(<"$LAB/ca.pem")"; }
	check_records over_tls
	service=-management tls_port=15671 handshake "$LAB/ca.pem"
	prints '^rabbit@m0.db-members' berth pack run db status
}

# Version 1.0.0 used the secret only as the first password.
before_upgrade() {
	echo changed >"$LAB/$1.password"
	berth alloc exec "$(member_alloc "$1" 0)" rabbitmqctl change_password app changed
}

# The lost member is the one that stopped last, for which the others wait.
step_lose_member() {
	write db
	for i in 2 1; do berth alloc exec "$(member_alloc db "$i")" -- rabbitmqctl stop_app; done
	berth pack stop db >/dev/null
	delete_volumes 0
	berth pack start db -wait 0 >/dev/null
	until_true prints 'run the action force-boot' berth pack status db
	refused 'has no data' berth pack run db force-boot -yes
	until_true berth pack run db force-boot -member 1 -yes
	LIMIT=900 until_true all_ready
	write db
	intact db
}

conform
