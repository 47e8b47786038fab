# RocketMQ passes the conformance checks, with its Java client and synchronous settings.
# hosts: 3
# pack: rocketmq
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2034 source=e2e/cloudlab/brokers.sh
. "$(dirname "$0")/../../cloudlab/brokers.sh"

pack=rocketmq client_class=RocketRelay client_port=9876 service=-master tls_port=10911 private_port=13876 metric='^rocketmq_'
[ "$members" -eq 1 ] || private_port=11912
values=(-set size=1GiB -set cpu=500m -set memory=1GiB)
changed_settings='{fileReservedTime = "24"}'

step_special() {
	local master i
	compile RocketRelay.java Truncation.java
	note 'A restart does not recover the messages that a former master has discarded, and a reused topic has its new ones'
	prints '^truncated=ad reused=efg$' in_java --add-opens java.base/jdk.internal.ref=ALL-UNNAMED --add-opens java.base/java.nio=ALL-UNNAMED --add-opens java.base/sun.nio.ch=ALL-UNNAMED Truncation
	check_actions
	note 'Only the members can change routes'
	refused 'only the user admin' request db app "$(password db)" delete-route records
	[ "$members" -gt 1 ] || return 0
	note "Slaves that crashed recover from the loss of the master's volume"
	write db
	master=$(instances db-master | awk '$2 == "true" { print $1 }' | first_line)
	for i in $(seq 0 $((members - 1))); do
		[ "$i" != "$master" ] || continue
		berth alloc signal -s KILL "$(member_alloc db "$i")"
	done
	berth pack stop db >/dev/null
	delete_volumes "$master"
	show berth pack start db
	write db
	intact db
}

conform
