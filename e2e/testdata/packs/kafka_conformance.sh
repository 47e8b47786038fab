# Kafka passes the conformance checks, with its Java client and acks=all.
# hosts: 3
# pack: kafka
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2034 source=e2e/cloudlab/brokers.sh
. "$(dirname "$0")/../../cloudlab/brokers.sh"

pack=kafka client_class=KafkaRelay client_port=9092 tls_port=9092 private_port=29092 partitioned=1 metric='^kafka_broker_state 3'
values=(-set size=512MiB -set cpu=500m -set memory=768MiB -set fsync=true)
changed_settings='{"log.retention.hours" = "24"}'

step_special() {
	local i last
	compile KafkaRelay.java
	check_actions
	[ "$members" -gt 1 ] || return 0
	note 'A member without a quorum stops cleanly'
	last=$(member_alloc db 0)
	for i in $(seq $((members - 1))); do berth alloc exec "$(member_alloc db "$i")" -- bash -c 'kill -STOP -1'; done
	berth pack stop db >/dev/null
	# An earlier exit of the task must not count.
	until_true prints '^dead.* 143:0( 0:0)*$' berth alloc status "$last" \
		-t '{{range .tasks}}{{if eq .task "kafka"}}{{.phase}}{{range .events}} {{.exit_code}}:{{.signal}}{{end}}{{end}}{{end}}'
	show berth pack start db
	note 'An empty member does not replace the copies of members that crashed'
	write db
	# Kafka waits for the last two replicas that were in sync. Member 0 must be one of them.
	berth alloc exec "$(member_alloc db 2)" -- bash -c 'kill -STOP -1'
	until_true mentions '^records .* under-replicated=[1-9]' berth pack run db topics
	for i in $(seq 0 $((members - 1))); do berth alloc signal -s KILL "$(member_alloc db "$i")"; done
	berth pack stop db >/dev/null
	delete_volumes 0
	berth pack start db -wait 0 >/dev/null
	until_true prints 'run the action elect-leaders' berth pack status db
	until_true mentions '^records .* offline=[1-9]' berth pack run db topics
	show berth pack run db elect-leaders -yes
	until_true ready db "$members"
	write db
	intact db
}

conform
