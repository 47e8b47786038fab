# Functions for the tests of packs, which packtest runs.
# shellcheck shell=bash
# shellcheck source=e2e/cloudlab/storage.sh
. "$(dirname "${BASH_SOURCE[0]}")/storage.sh"
lab_hosts=$(cd "$LAB" && echo h?)
all_servers=$BERTH_ADDR

# instances SERVICE prints "INDEX READY NODE ADDRESS PORT ALLOC" for each instance of a service.
# It avoids an isolated server even in a background job that started earlier.
instances() {
	BERTH_ADDR=$(cat "$LAB/servers" 2>/dev/null || echo "$BERTH_ADDR") berth service status -t '{{range .instances}}{{or .index 0}} {{or .ready false}} {{.node_name}} {{.address}} {{or .port 0}} {{.alloc_id}}{{"\n"}}{{end}}' "$1"
}
first_line() { awk 'NF && !found { print; found = 1 } END { exit !found }'; }

# address_of SERVICE prints "ADDRESS PORT" of a ready instance, and host_of its node. Both fail if there is none.
address_of() { instances "$1" | awk '$2 == "true" { print $4, $5 }' | first_line; }
host_of() { instances "$1" | awk '$2 == "true" { print $3 }' | first_line; }

# ready SERVICE COUNT succeeds if exactly COUNT instances are ready.
ready() { [ "$(instances "$1" | awk '$2 == "true"' | wc -l)" -eq "$2" ]; }

# member_host, member_address and member_alloc take the name of an installation and a member's index.
member_field() { instances "$2-members" | awk -v field="$1" -v member="$3" '$1 == member { print $field }' | first_line; }
member_host() { member_field 3 "$@"; }
member_address() { member_field 4 "$@"; }
member_alloc() { member_field 6 "$@"; }

# refused REGEXP COMMAND... fails the test unless the command fails with that message.
refused() {
	local out
	! out=$("${@:2}" 2>&1) || fail "unexpected success: ${*:2}"
	grep -E -- "$1" <<<"$out" || fail "${*:2}: $out"
}

# secret PATH prints a generated secret.
secret() { berth var get -key value "$1"; }

# copy_pack NAME copies a built-in pack to $LAB/NAME, for a test to change, and prints that path.
copy_pack() { cp -r "$examples/../../internal/packs/pack/catalogue/$1" "$LAB" && echo "$LAB/$1"; }

# image_dir KEY prints the directory of an image of the script's header: "PACKAGE..." or "PACK:NAME".
image_dir() { awk -F '\t' -v key="$1" '$1 == key || index($1, key " ") == 1 && key ~ /^PACK:/ { print $2 }' <<<"$BERTH_TEST_IMAGES" | first_line; }

# in_image KEY COMMAND... runs a program of an image in the lab's network. It sees the lab's /tmp.
# With ON=HOST, it runs in that host's network.
in_image() {
	local root enter=()
	root=$(image_dir "$1") || fail "the script's header lacks the image $1"
	[ -z "${ON:-}" ] || [ -e "$LAB/dev" ] || enter=(nsenter --net="/run/netns/$ON")
	# shellcheck disable=SC2016 # expanded by the inner shell
	"${enter[@]}" unshare --mount sh -ec 'for dir in dev proc tmp; do mount --rbind /$dir "$0/$dir"; done
		exec chroot "$0" /usr/bin/env PATH=/usr/local/bin:/usr/sbin:/usr/bin "$@"' "$root" "${@:2}"
}

# enter_project NAME creates a project with a tenant network, and selects it.
enter_project() {
	if [ -e "$LAB/dev" ]; then # it starts OVN for the first network
		echo 'network "first" { subnets = ["10.1.0.0/24"] }' | berth apply -f - >/dev/null
	else
		berth network enable >/dev/null
	fi
	show berth project create "$1"
	export BERTH_NAMESPACE=$1
}

# start_client NAME runs the job "client" on every host, on the project's network. It has the image of that installation,
# or one of the packages $client_packages, or $client_image.
start_client() {
	local image=images.berth/$BERTH_NAMESPACE/client:1
	[ ! -e "$LAB/client" ] || return 0
	if [ -n "${client_packages:-}" ]; then
		# shellcheck disable=SC2086 # one word for each package
		berth image build -tag client:1 $client_packages >/dev/null
	else
		image=${client_image:-$(berth job inspect -json "$1" | grep -o 'images\.berth/[^"]*' | first_line)}
	fi
	berth apply -f - >/dev/null <<-END
		job "client" {
		  group "client" {
		    count = $(wc -w <<<"$lab_hosts")
		    constraint { operator = "distinct_hosts" }
		    network {
		      port "none" { to = 9 }
		    }
		    service "client" { port = "none" }
		    task "client" {
		      driver = "container"
		      config {
		        image      = "$image"
		        entrypoint = ["tini", "--", "sleep", "infinity"]
		      }
		      resources {
		        cpu    = "${client_cpu:-100m}"
		        memory = "256MiB"
		      }
		    }
		  }
		}
	END
	client_avoids nothing
}
client_avoids() { instances client | awk -v host="$1" '$3 != host { print $6 }' | first_line >"$LAB/client.new" && mv "$LAB/client.new" "$LAB/client"; }

# client COMMAND... runs a command in that job.
client() { BERTH_ADDR=$(cat "$LAB/servers" 2>/dev/null || echo "$BERTH_ADDR") berth alloc exec "$(<"$LAB/client")" -- "$@"; }

now() { echo "${EPOCHREALTIME/[.,]/}"; }

# start_writer FUNCTION calls `FUNCTION N` for N = 1, 2, ... in the background. A call must time out by
# itself, and succeed only if the record was acknowledged. Numbers are not reused after stop_writer.
start_writer() {
	touch "$LAB/writing" "$LAB/acknowledged"
	(
		n=$(cat "$LAB/last-record" 2>/dev/null || echo 0)
		while [ -e "$LAB/writing" ]; do
			echo $((n += 1)) >"$LAB/last-record"
			if "$1" $n >/dev/null 2>>"$LAB/writer.log"; then echo "$n $(now)" >>"$LAB/acknowledged"; fi
			sleep 0.1
		done
	) &
	writer=$!
}

stop_writer() {
	rm "$LAB/writing"
	wait "$writer"
}

has_lines() { [ "$(wc -l <"$1")" -ge "$2" ] || { tail -n 1 "$LAB/writer.log" && false; }; }

# acknowledged_more COUNT waits for COUNT further acknowledged records.
acknowledged_more() { until_true has_lines "$LAB/acknowledged" $(($(wc -l <"$LAB/acknowledged") + $1)); }

# check_records FUNCTION [ALLOWED] fails if FUNCTION, which prints the stored numbers, omits more than
# ALLOWED acknowledged ones.
check_records() {
	local lost pause
	[ -s "$LAB/acknowledged" ] || fail 'no record was acknowledged'
	cut -d ' ' -f 1 "$LAB/acknowledged" | sort >"$LAB/expected"
	output_of "$1" | sort >"$LAB/stored"
	lost=$(comm -23 "$LAB/expected" "$LAB/stored" | wc -l)
	pause=$(awk 'NR > 1 && $2 - last > max { max = $2 - last } { last = $2 } END { printf "%.1f", max / 1e6 }' "$LAB/acknowledged")
	note "$(wc -l <"$LAB/expected") records acknowledged, $lost lost; the longest pause was $pause s"
	[ "$lost" -le "${2:-0}" ] || fail "lost acknowledged records: $(comm -23 "$LAB/expected" "$LAB/stored" | paste -sd ' ')"
}

# watch_writable FUNCTION calls `FUNCTION HOST` for every host, concurrently and in the background. A call
# must time out by itself, and succeed only if the host's member acknowledged a write.
watch_writable() {
	local host
	watchers=()
	touch "$LAB/watching"
	: >"$LAB/writable"
	for host in $lab_hosts; do
		while [ -e "$LAB/watching" ]; do
			start=$(now)
			if "$1" "$host" >/dev/null 2>&1; then echo "$start $(now) $host" >>"$LAB/writable"; fi
			sleep 0.3
		done &
		watchers+=($!)
	done
}

# check_one_writable [CHANGES] stops watching. It fails if the writable host has changed more than CHANGES
# (1) times. Two primaries would alternate, and so would an old one that accepts a write after its successor.
check_one_writable() {
	local order
	rm "$LAB/watching"
	wait "${watchers[@]}"
	order=$(sort -n "$LAB/writable" | cut -d ' ' -f 3 | uniq | paste -sd ' ')
	[ -n "$order" ] || fail 'no host was writable'
	[ "$(wc -w <<<"$order")" -le $((${1:-1} + 1)) ] || fail "two hosts were writable at the same time: $order"
	note "one writable host at a time: $order"
}

# isolate HOST cuts a host off, and rejoin HOST reconnects it.
isolate() {
	avoid "$1"
	echo "$BERTH_ADDR" >"$LAB/servers"
	show cloudlab cut "$1"
}
rejoin() {
	show cloudlab heal "$1"
	export BERTH_ADDR=$all_servers
	rm -f "$LAB/servers"
}

# survive_cut HOST [CHECK...] has the writer continue while a host is cut off, and after CHECK reports its return.
survive_cut() {
	acknowledged_more 10
	isolate "$1"
	acknowledged_more 10
	rejoin "$1"
	[ $# -eq 1 ] || until_true "${@:2}"
	acknowledged_more 10
}

# restart_all powers all hosts off, and then on.
restart_all() {
	local host
	for host in $lab_hosts; do show cloudlab poweroff "$host"; done
	for host in $lab_hosts; do show cloudlab poweron "$host"; done
}

report_tasks() {
	local code=$?
	[ $code -eq 0 ] || tail -n 12 "$LAB"/writer.log "$LAB"/h*/agent/allocs/*/logs/*.std* 2>/dev/null | cut -c 1-300 || true
	return $code
}
trap '{ report_tasks || report; } >&2' EXIT
