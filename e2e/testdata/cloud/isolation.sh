#!/usr/bin/env bash
# Tries every kind of workload in every network mode that a tenant can request, with and without OVN, against canaries on a
# node's loopback, the nodes, the management and storage networks and another project. Its arguments are a busybox image and,
# for all but the default containers and exec tasks without OVN, a guest that runs $outside/probes.sh.
# shellcheck source=e2e/cloudlab/lib.sh
. cloudlab/lib.sh
image=oci-archive:$1 guest=${2:-}
cd "$LAB"
outside=203.0.113.2:8000

# The lab's own namespace is the upstream router of both the nodes and the external network.
ip address add 203.0.113.2/24 dev public
ethtool -K public tx off >/dev/null
sysctl -qw net.ipv4.ip_forward=1
mkdir www && echo canary >www/index.html
setsid -f busybox httpd -f -p 8000 -h www
for host in $(seq -f 'h%g' "$CLOUDLAB_HOSTS"); do cloudlab on "$host" setsid -f busybox httpd -f -p 8000 -h "$LAB/www"; done
cloudlab on h1 setsid -f busybox httpd -f -p 127.0.0.1:8001 -h "$LAB/www"
until_true prints canary cloudlab on h1 busybox wget -qO- 127.0.0.1:8001

project() { berth project create "$1" >&2 && berth project service-account create -n "$1" ci; }
serve='mkdir /tmp/www; echo canary >/tmp/www/index.html; exec busybox httpd -f -p 8080 -h /tmp/www'

# task KIND SCRIPT [NIC] prints a task.
task() {
	case $1 in
	exec) printf 'task "t" {\n driver = "exec"\n config {\n command = "sh"\n args = ["-c", "%s"]\n}\n}' "$2" ;;
	container) printf 'task "t" {\n driver = "container"\n config {\n image = "%s"\n command = "sh"\n args = ["-c", "%s"]\n init = true\n}\n}' "$image" "$2" ;;
	vm) printf 'task "t" {\n driver = "qemu"\n kill_timeout = "1s"\n resources { memory = "192MiB" }\n config {\n image = "guest"\n %s\n}\n}' "${3:-}" ;;
	esac
}

# submit NAME NODE KIND NETWORK [NIC] submits a job that serves a canary on port 8080.
submit() {
	berth job run -detach - <<END
job "$1" {
  constraint {
    attribute = "node.name"
    value     = "$2"
  }
  group "g" {
    ${4:+network {
      $4
    \}}
    $(task "$3" "$serve" "${5:-}")
  }
}
END
}
in_job() { berth exec "$1" busybox sh -c "$2"; }
get() { in_job "$1" "busybox timeout 5 busybox wget -qO- $2"; }

# write_probes OPEN CLOSED writes a script that waits until it reaches each open target, and then tries the closed ones.
write_probes() {
	cat >www/probes.sh <<END
get() { busybox timeout 3 busybox wget -qO- http://\$1/ 2>/dev/null | busybox grep -q canary; }
for target in $1; do
	for try in \$(busybox seq 60); do get \$target && continue 2; busybox sleep 1; done
	echo "fault: cannot reach \$target"
done
for target in $2; do get \$target && echo "fault: reached \$target" & done
wait
echo "probes done"
END
}

# results KIND NAME prints the output of the probes.
results() {
	if [ "$1" = vm ]; then
		until_true prints 'probes done' berth logs "$2"
		berth logs "$2"
	else
		until_true in_job "$2" true
		in_job "$2" "$(cat www/probes.sh)"
	fi
}

# try PROJECT reads "KIND|NETWORK|NIC|OUTCOME" lines. An outcome is "confined", "offline", or a part of the refusal.
try() {
	local kind network nic outcome name n=0 started=() entry
	while IFS='|' read -r kind network nic outcome; do
		name=$kind-$((n += 1))-$1
		if [ -z "$guest" ] && { [ "$kind" = vm ] || [ -n "$network" ]; }; then continue; fi
		note "$name: ${network:-default} $nic: $outcome"
		case $outcome in
		confined | offline)
			submit "$name" h1 "$kind" "$network" "$nic" >/dev/null || fail "$name was refused"
			started+=("$kind $name $outcome")
			;;
		*) mentions "Error.*$outcome" submit "$name" h1 "$kind" "$network" "$nic" >/dev/null || fail "$name was not refused" ;;
		esac
	done
	for entry in "${started[@]}"; do
		read -r kind name outcome <<<"$entry"
		if [ "$outcome" = offline ]; then
			until_true prints canary get "$name" 127.0.0.1:8080
			prints '^lo$' in_job "$name" "busybox ip -o address | busybox cut -d' ' -f2 | busybox uniq | busybox xargs" >/dev/null || fail "$name has a network"
		else
			results "$kind" "$name" >"$name.log"
			if ! grep -q 'probes done' "$name.log" || grep fault: "$name.log"; then fail "$name is not confined"; fi
		fi
	done
	for entry in "${started[@]}"; do berth job stop -purge -detach -yes "$(cut -d' ' -f2 <<<"$entry")" >/dev/null; done
}

# gang KIND checks that members on two nodes reach each other on a port that they have not declared, and know each other's names.
gang() {
	# shellcheck disable=SC2016 # expanded in the task
	prints canary berth run -follow - <<END || fail "the members of a gang of $1 tasks do not reach each other"
job "gang-$1" {
  type = "batch"
  group "g" {
    count = 2
    gang  = true
    constraint { operator = "distinct_hosts" }
    $(task "$1" 'if [ $BERTH_RANK = 0 ]; then echo canary | busybox nc -l -p 4711; else for i in $(busybox seq 20); do busybox grep -q \"^$BERTH_LEADER_ADDR g-0$\" /etc/hosts && busybox nc -w 3 $BERTH_LEADER_ADDR 4711 </dev/null && exit; busybox sleep 1; done; false; fi')
  }
}
END
}

say "Another project, and an operator's workload as the control"
[ -z "$guest" ] || berth image import guest "$guest"
a=$(project a) b=$(project b)
published='port "http" {
  static = 8800
  to     = 8080
}'
open="$outside 192.0.2.1:8800" internal="192.0.2.1:8000 192.0.2.254:8000 198.51.100.1:8000 198.51.100.254:8000"
BERTH_TOKEN=$b submit web h1 container "$published"
BERTH_TOKEN=$b submit neighbor h1 container ''
if [ "$CLOUDLAB_HOSTS" -gt 1 ]; then
	BERTH_TOKEN=$b submit far h2 exec "$published"
	open+=" 192.0.2.2:8800" internal+=" 192.0.2.2:8000 198.51.100.2:8000"
fi
submit control h1 container ''
# shellcheck disable=SC2016 # expanded in the task
unpublished=$(BERTH_TOKEN=$b output_of in_job web 'echo $BERTH_ALLOC_IP'):8080
BERTH_TOKEN=$b until_true prints canary get neighbor "$unpublished"
for target in $internal 10.212.0.1:8000; do until_true prints canary get control "$target"; done
write_probes "$open" "$internal $unpublished 10.212.0.1:8000 127.0.0.1:8001 10.212.0.1:8001 10.0.2.2:8000 10.0.2.2:8001"

say "Without OVN"
BERTH_TOKEN=$a try a <<'END'
exec|||confined
exec|mode = "bridge"||confined
exec|mode = "none"||offline
exec|mode = "host"||does not allow the network mode
exec|mode = "cni/lan"||does not allow the network mode
container|||confined
container|mode = "bridge"||confined
container|mode = "none"||offline
container|mode = "host"||host
container|mode = "cni/lan"||does not allow the network mode
vm|||confined
vm|mode = "host"|nic "a" { mode = "user" }|confined
vm|mode = "bridge"|nic "a" { mode = "bridge" }|confined
END

say "The operator allows one more address"
BERTH_TOKEN=$a submit client h1 container ''
berth apply -f - <<<'egress_policy "default" { allow_addresses = ["198.51.100.254:8000"] }'
BERTH_TOKEN=$a until_true prints canary get client 198.51.100.254:8000
[ -n "$guest" ] || exit 0
berth apply -f - <<<'egress_policy "default" { allow_addresses = ["198.51.100.254:9"] }'
BERTH_TOKEN=$a gang exec
BERTH_TOKEN=$a gang container

say "With OVN"
berth network enable -wait 2m
berth apply -f - <<'END'
external_network "public" {
  physical { name = "public" }
  subnets          = ["203.0.113.0/24"]
  router_addresses = ["203.0.113.2"]
  ranges           = ["203.0.113.10-203.0.113.99"]
}
network "control" {
  subnets = ["10.9.0.0/24"]
  gateway = "public"
}
END
submit routed h1 container 'attach "control" {}'
for target in $internal; do until_true prints canary get routed "$target"; done
c=$(project c)
BERTH_TOKEN=$c try c <<'END'
exec|||confined
exec|attach "default" {}||confined
exec|mode = "bridge"||outside its network
exec|mode = "none"||offline
exec|mode = "host"||does not allow the network mode
exec|mode = "cni/lan"||does not allow the network mode
container|||confined
container|attach "default" {}||confined
container|mode = "bridge"||outside its network
container|mode = "none"||offline
container|mode = "host"||host
container|mode = "cni/lan"||does not allow the network mode
vm|||confined
vm||nic "a" { mode = "user" }|outside its network
vm|mode = "bridge"|nic "a" { mode = "bridge" }|outside its network
END
BERTH_TOKEN=$c gang exec

say "With a grant of the bridge"
berth apply -f - <<<'limits "c" { network_modes = ["bridge"] }'
BERTH_TOKEN=$c try granted <<'END'
container|mode = "bridge"||confined
END
