#!/usr/bin/env bash
# A VM on a tenant network passes its checks despite its security group, gets and loses a NIC, and
# migrates live with a TCP connection open. Usage: cloudlab run vm.sh KERNEL INITRD
# shellcheck source=e2e/cloudlab/lib.sh
. "$(dirname "$0")/../../cloudlab/lib.sh"
spec=$LAB/vm.hcl
cp "$(dirname "$0")/vm.hcl" "$spec"
apply() { berth apply -f "$spec" -var kernel="$kernel" -var initrd="$initrd" -wait 10m; }
running() { berth alloc status -filter "job == \"$1\" and status == \"running\"" -t '{{range .}}{{.id}}{{end}}' | grep -x '.\{36\}'; }
echoed() { berth alloc logs -all "$client" | grep -cx '[0-9]*'; }
echoed_more_than() { [ "$(echoed)" -gt "$1" ]; }
kernel=$1 initrd=$2

berth network enable -wait 10m
apply
vm=$(output_of running vm) client=$(output_of running client)

say 'Names, the MTU and the check'
output_of prints 'Address: 10.20.0.[0-9]{2}' berth alloc logs -all "$vm"
prints 'mtu 1442' berth alloc logs -all "$vm"
output_of prints '1 of 1 ready' berth service status vm
! berth alloc exec "$client" busybox timeout 3 busybox wget -qO- http://10.20.0.15:8080/ || fail 'the check has opened port 8080'
until_true echoed_more_than 2

say 'Hot-plug'
sed -i 's/# later: //' "$spec"
apply
output_of prints 'eth1 .*10.30.0.15' berth alloc logs -all "$vm"

say 'Live migration'
before=$(echoed)
output_of prints 'ms of downtime' berth alloc migrate "$vm"
until_true prints '^complete$' berth alloc status -t '{{.status}}' "$vm"
vm=$(output_of running vm)
until_true echoed_more_than $(($(echoed) + 5))
berth alloc logs -all "$client" | awk '$0 != NR { exit 1 }' || fail 'the connection broke'
note "$before lines before, $(echoed) after"
output_of prints '1 of 1 ready' berth service status vm

say 'Hot-unplug'
sed -i '/attach "second"/d' "$spec"
apply
output_of prints 'nic second was unplugged' berth alloc status "$vm"
taps() { for host in h1 h2; do cloudlab on $host ip -o link show type tun; done | grep -c ': bp'; }
until_true prints '^1$' taps
say Done
