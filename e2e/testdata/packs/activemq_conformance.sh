# ActiveMQ passes the conformance checks, with stomp.py.
# hosts: 3
# pack: activemq
# image: python3-pika python3-stomp
# needs: ovn-northd restic openssl
# shellcheck shell=bash disable=SC2016,SC2034,SC2317 source=e2e/cloudlab/conformance.sh
. "$(dirname "$0")/../../cloudlab/conformance.sh"

pack=activemq tls_port=61617 partitioned=1 client_packages='python3-pika python3-stomp' values=(-set size=512MiB -set cpu=500m -set memory=384MiB)
metric='^activemq_store_used_percent [0-9]' unusual_password='a "b" <c> #{1} ${e}'

# stomp NAME MEMBER QUEUE COMMAND...
stomp() { python_client activemq.py "m$2.$1-members.$BERTH_NAMESPACE.berth" "$(password "$1")" "${@:3}"; }
put() { stomp "$1" $(($2 % members)) records send "$2"; }
put_bulk() { stomp "$1" 0 bulk bulk; }
records() { for i in $(seq 0 $((members - 1))); do stomp "$1" "$i" records browse || return; done; }

step_special() {
	local first last=$((members - 1))
	first=$(member_alloc db 0)
	note "Any broker delivers a message of ActiveMQ's own client"
	berth alloc exec "$first" -- timeout 120 java -Xmx32m -XX:TieredStopAtLevel=1 -Dactivemq.home=/usr/share/activemq -jar /usr/share/activemq/bin/activemq.jar producer \
		--messageCount 1 --message 1 --brokerUrl tcp://127.0.0.1:61616 --user app --password "$(password db)" --destination queue://moved >/dev/null
	stomp db $last moved expect 1
	stomp db $last moved send 2 3
	stomp db 0 moved expect 2 3
	[ "$members" -gt 1 ] || return 0
	note 'The messages of a removed broker return with it'
	stomp db $last kept send 4 5
	show berth pack upgrade db -set replicas=$last
	show berth pack upgrade db -set replicas="$members"
	[ "$(member_alloc db 0)" = "$first" ] || fail 'scaling replaced broker 0'
	stomp db 0 kept expect 4 5
}

step_lose_member() {
	note 'No other broker has its messages, so it waits for its backup'
	show berth backup create volume/db-data-0
	berth pack stop db >/dev/null
	delete_volumes 0
	berth pack start db -wait 0 >/dev/null
	until_true prints 'No member has the data of member 0' berth service status db
	berth pack stop db >/dev/null
	delete_volumes 0
	show berth backup restore volume/db-data-0
	show berth pack start db
	write db
	intact db
}

conform
