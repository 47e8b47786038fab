# IPv6 and IPv4 workloads reach each other through tayga, by names that DNS64 synthesizes.
# shellcheck shell=bash source=e2e/testdata/cloud/sites.sh
. testdata/cloud/sites.sh
berth network enable -wait 5m
berth apply -f "$examples/cloud/public.hcl"
{
	cat "$examples/sites/nat64.hcl"
	web six new fd60::10 translated
	web dynamic new fd60::11 translated
	web four old 10.40.0.10 translated
	printf 'dns_zone "corp" {\n domain = "corp.example"\n networks = ["new"]\n record {\n name = "outside"\n values = ["203.0.113.1"]\n }\n}\n'
} | berth apply -f - -wait 5m
ready nat64 mixed

say 'IPv6 workloads reach an IPv4 service and an outside host by name'
until_true prints 'from .*100\.127\.0\.10\W' from_job six four.default.berth
until_true prints 'from .*100\.127\.' from_job dynamic four.default.berth
until_true prints 'from .*203\.0\.113\.10\W' from_job dynamic outside.corp.example
until_true big from_job dynamic outside.corp.example
until_true big from_job dynamic four.default.berth

say 'An IPv4 workload reaches a mapped address'
until_true prints 'from .fd64:ff9b::a28:a' from_job four 100.127.0.10
until_true big from_job four 100.127.0.10

say 'The gateway outlives its agent, and the agent restarts it'
node=$(detail nat64 mixed node) pid=$(daemons tayga)
for host in $(printf '%s\n' h1 "$node" | sort -u); do cloudlab stop "$host" agent; done
# shellcheck disable=SC2016 # expanded on the host
until_true cloudlab on h1 sh -c 'for ns in /run/berth/netns/*-*-*-*; do nsenter --net="$ns" timeout 5 busybox nslookup -type=AAAA outside.corp.example fd60::2; done 2>&1 | grep fd64:ff9b::cb00:7101'
for host in $(printf '%s\n' h1 "$node" | sort -u); do cloudlab start "$host" agent; done
until_true from_job six four.default.berth
[ "$(daemons tayga)" = "$pid" ] || fail 'tayga was restarted with its agent'
exports "$node" '^berth_nat64_up.*"mixed".* 1$'
exports "$node" '^berth_nat64_bytes_total.*"sent".* [1-9]'
kill -9 "$pid"
until_true from_job six four.default.berth

say 'The gateway leaves a draining node'
berth node drain -detach "$node" # the workloads have no other node, so they stay
until_true not prints "\"$node\"" berth describe nat64 mixed
ready nat64 mixed
until_true from_job six four.default.berth

say 'The well-known prefix reaches public addresses'
outside ip address add 198.20.0.1/32 dev lo # tayga refuses the ranges for documentation
sed 's|^  router = "mixed"|&\n  prefix = "64:ff9b::/96"|' "$examples/sites/nat64.hcl" | berth apply -f - -wait 5m
until_true prints 'from .*203\.0\.113\.10\W' from_job six '[64:ff9b::c614:1]'
berth apply -f "$examples/sites/nat64.hcl" -wait 5m

say 'Deletion removes the gateway and the synthesized records'
lookup() { inside six busybox nslookup outside.corp.example fd60::2; }
until_true prints 'fd64:ff9b::cb00:7101' lookup
berth delete -yes nat64 mixed
only_ipv4() { prints '203\.0\.113\.1' lookup && not prints fd64 lookup; }
until_true only_ipv4
until_true no_appliances
[ -z "$(daemons tayga)" ] || fail 'tayga still runs'
say Done
