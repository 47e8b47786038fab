# What the conformance adapters of the Java brokers share. An adapter sets $pack, $client_class and $client_port.
# shellcheck shell=bash disable=SC2154,SC2034,SC2317 # the adapter and conformance.sh share variables, and functions are passed by name
# shellcheck source=e2e/cloudlab/conformance.sh
. "$(dirname "${BASH_SOURCE[0]}")/conformance.sh"
all_steps=${all_steps% upgrade} all_steps=${all_steps/revert/upgrade revert} # this upgrade needs the installation db
client_cpu=500m
sources=$(dirname "${BASH_SOURCE[0]}")/../testdata/packs/brokers

# in_java CLASS [ARGUMENT...] runs a class in the pack's image, outside the cluster.
in_java() { in_image "PACK:$pack" java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home="$LAB" -cp "$LAB/classes:/opt/maven/*" "$@"; }

# compile FILE... compiles the classes of the pack with files of $sources, and fails on any warning about them.
compile() {
	mkdir -p "$LAB/classes"
	cp "$examples"/../../internal/packs/pack/{library/java,catalogue/"$pack"/files}/*.java "$LAB/classes"
	for file in Relay.java "$@"; do cp "$sources/$file" "$LAB/classes"; done
	in_java com.sun.tools.javac.Main -proc:none -Xlint:all,-path,-classfile -Werror "$LAB"/classes/*.java
}

# request NAME USER PASSWORD COMMAND TOPIC [NUMBER] passes a request to the real client. One JVM serves all
# requests of a container, because starting one takes seconds.
request() {
	local out
	[ -s "$LAB/$1.ca" ] || berth pack run "$1" ca >"$LAB/$1.ca" || return
	# shellcheck disable=SC2016 # expanded in the client
	out=$(client bash -ec 'cd /tmp && echo "$0" >ca.pem
		if mkdir relay 2>/dev/null; then
			echo "$1" >relay/Relay.java && echo "$2" >"relay/$3.java"
			java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "/opt/maven/*" com.sun.tools.javac.Main -proc:none relay/*.java
			setsid java -Xmx96m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home=/tmp -Dsun.net.inetaddr.ttl=0 -Dsun.net.inetaddr.negative.ttl=0 \
				-Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp "relay:/opt/maven/*" "$3" >relay/log 2>&1 </dev/null &
		fi
		for _ in $(seq 100); do [ -e relay/ready ] || sleep 1; done
		exec 3<>/dev/tcp/127.0.0.1/7000 && echo "$4" >&3 && timeout 120 cat <&3' \
		"$(cat "$LAB/$1.ca" "$LAB"/{own,other}.pem 2>/dev/null)" "$(<"$sources/Relay.java")" "$(<"$sources/$client_class.java")" "$client_class" \
		"$1.$BERTH_NAMESPACE.berth:$client_port ${*:2}") || return
	[ "${out##*$'\n'}" = OK ] || { echo "$out" >&2 && return 1; }
	sed '$d' <<<"$out"
}

prepare() { prints '^records ' berth pack run "$1" topics || berth pack run "$1" create-topic name=records; }
put() { request "$1" app "$(password "$1")" put records "$2"; }
records() { request "$1" app "$(password "$1")" read records; }
denied() { refused '[Aa]uthoriz|[Aa]uthentica|permission|User:.* not found' request db "$@"; }

# check_actions manages a topic and a user, and runs the example.
check_actions() {
	local key reader
	show berth pack run db create-topic name=shop-orders
	refused 'already exists' berth pack run db create-topic name=shop-orders
	refused 'manages the user' berth pack run db create-user name=admin prefix=a
	key=$(berth pack run db create-user name=shop prefix=shop- access=write)
	prints '^shop .*shop-\*' berth pack run db users
	until_true request db shop "$key" put shop-orders 1
	denied shop "$key" put records 0
	denied shop "$key" read shop-orders
	reader=$(berth pack run db create-user name=reader prefix=shop- access=read)
	until_true prints '^1$' request db reader "$reader" consume shop-orders
	denied reader "$reader" put shop-orders 0
	show berth pack run db delete-user name=shop
	until_true eval "(denied shop $key put shop-orders 2)"
	show berth pack run db delete-topic -yes name=shop-orders
	omits shop-orders output_of berth pack run db topics || fail 'the topic remains'
	[ "$(sh "$examples/../packs/$pack.sh" db | tail -n 2 | paste -sd ' ')" = 'hello world' ] || fail 'the example printed other messages'
}

# No release has these packs, so this is a rolling upgrade of the settings under a writer.
step_upgrade() {
	local before key
	[ -e "$LAB/db.password" ] || step_install # with STEPS=upgrade
	key=$(berth pack run db create-user name=writer prefix=records)
	before=$(instances db-members | cut -d ' ' -f 6)
	put_db() { request db writer "$key" put records "$1"; }
	start_writer put_db
	show berth pack upgrade db -set "settings=$changed_settings"
	acknowledged_more 3
	stop_writer
	omits "$before" instances db-members || fail 'the upgrade did not replace every member'
	intact db
	[ "$(berth pack run db members | grep -cE ' (up|in-sync)$')" -eq "$members" ] || fail "$(berth pack run db members)"
}
