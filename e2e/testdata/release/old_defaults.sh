#!/usr/bin/env bash
# A tenant's workloads of release df3de830 keep running through an upgrade, are listed, and can be corrected.
# The lab starts with the release. $BERTH_TEST_UPGRADE is the new binary, and the guest probe.img prints what its node's loopback serves.
# hosts: 2
# shellcheck source=e2e/cloudlab/lib.sh
. "$(dirname "$0")/../../cloudlab/lib.sh"
cd "$LAB"
INTERVAL=1

running() { berth alloc status -filter "job == \"$1\" and status == \"running\"" -t "{{range .}}${2:-{{.id\}\}}{{end}}" | grep .; }
processes() { berth alloc status -filter 'status == "running"' -t '{{range .}}{{.job}} {{.id}}{{range .tasks}} {{.pid}}{{end}}{{"\n"}}{{end}}' | sort; }
last_probe() { berth alloc logs -all "$(running "$1")" | tr -d '\r' | grep '^probe ' | tail -n 1; }
probes() { last_probe "$1" | cut -d ' ' -f 2; }
probes_above() { [ "$(probes "$1")" -gt "$2" ]; }
fetch() { berth exec "$1" busybox timeout 3 busybox wget -qO- "$2"; }
as_tenant() { BERTH_TOKEN=$tenant "$@"; }
# job NAME DRIVER CONFIG writes NAME.hcl.
job() { printf 'job "%s" {\n group "g" {\n task "t" {\n driver = "%s"\n kill_timeout = "1s"\n resources { memory = "192MiB" }\n config {\n %s\n }\n }\n }\n}\n' "$@" >"$1.hcl"; }

say "Under the release, a tenant's workloads reach their node's loopback address"
mkdir www && echo canary >www/index.html
for host in h1 h2; do cloudlab on $host setsid -f busybox httpd -f -p 127.0.0.1:8001 -h "$LAB/www"; done
berth image import probe "$BERTH_TEST_INPUTS/probe.img"
berth project create shop
tenant=$(berth project service-account create -n shop ci)
export BERTH_NAMESPACE=shop
berth image import busybox:1 "$BERTH_TEST_INPUTS/busybox.tar"
job box container $'image = "images.berth/shop/busybox:1"\n command = "busybox"\n args = ["sleep", "3600"]'
job task exec $'command = "sleep"\n args = ["3600"]'
for vm in mover reverter; do job $vm qemu 'image = "probe"'; done
for name in box task mover reverter; do as_tenant berth job run -wait 5m $name.hcl; done
for name in box task; do prints canary fetch $name 127.0.0.1:8001; done
for vm in mover reverter; do until_true prints canary last_probe $vm; done
until_true probes_above reverter 5
saved=$(probes reverter)
berth alloc snapshot create -memory "$(running reverter)" released
processes >before

say 'The upgrade restarts nothing'
install -t "$LAB/bin" "${BERTH_TEST_UPGRADE%/*}"/{berthd,berth-tools,berth}
for role in server agent; do
	for host in h1 h2; do
		cloudlab stop $host $role
		cloudlab start $host $role
		until_true berth operator raft list
	done
	until_true prints 'feature level 5 of 5' berth version -server
done
for host in h1 h2; do until_true prints '^5 ready$' berth node status -t '{{.feature_level}} {{.status}}' $host; done
until_true mentions 'mover.*root' berth operator upgrade check
show berth operator upgrade check | tee listed
for name in box task mover reverter; do grep -qw $name listed || fail "$name is not listed"; done
processes | diff before - || fail 'the upgrade has restarted tasks'

say 'A live migration puts a VM behind NAT'
count=$(probes mover)
as_tenant berth job run -wait 5m mover.hcl
show berth alloc migrate "$(running mover)"
until_true probes_above mover $((count + 3))
omits '^address ' berth alloc logs -all "$(running mover)" || fail 'the VM has rebooted'
omits canary last_probe mover

say "The release's snapshot resumes a VM that has restarted behind NAT"
as_tenant berth job run -wait 5m reverter.hcl
as_tenant berth job restart reverter
until_true prints '^probe [1-4] wget' last_probe reverter
boots=$(berth alloc logs -all "$(running reverter)" | grep -c '^address ')
as_tenant berth alloc snapshot revert -yes "$(running reverter)" released
until_true probes_above reverter $((saved + 3))
[ "$(berth alloc logs -all "$(running reverter)" | grep -c '^address ')" = "$boots" ] || fail 'the revert has rebooted the VM'
omits canary last_probe reverter

say 'Submitting the other jobs again confines them'
for name in box task; do
	as_tenant berth job run -wait 5m $name.hcl
	mentions 'refused' fetch $name 127.0.0.1:8001
done
until_true omits '\b(box|task|mover|reverter)\b.*(loopback|root|egress|grant)' berth operator upgrade check

say 'A suspended VM resumes after a reboot of its host'
alloc=$(running mover) host=$(running mover '{{.node_name}}') count=$(probes mover)
berth alloc suspend "$alloc"
cloudlab poweroff "$host"
cloudlab poweron "$host"
until_true berth alloc resume "$alloc"
until_true probes_above mover $((count + 5))
omits '^address ' berth alloc logs -all "$alloc" || fail 'the VM has rebooted'
prints 'Connection refused|timed out|Terminated|^probe [0-9]+$' last_probe mover
