# IPv6 and IPv4 workloads reach each other through tayga, by names that DNS64 synthesizes.
# shellcheck shell=bash source=e2e/testdata/cloud/sites.sh
. testdata/cloud/sites.sh
PATH=$1:$PATH # the helper programs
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

say 'An IPv6 client outside reaches an IPv4 workload through floating IPs'
outside ip address add 2001:db8::1/64 dev eth0 nodad
{
	cat "$examples/sites/nat64-inbound.hcl"
	web legacy legacy 10.41.0.10 legacy
	printf 'floating_ip "ports" {\n external_network = "public"\n address = "2001:db8::81"\n network = "legacy"\n'
	printf ' forward {\n port = "8080/%s"\n target = "service:legacy"\n }\n' tcp udp
	echo '}'
} | berth apply -f - -wait 5m
prints 'legacy, ?ports|ports, ?legacy' berth get nat64
echoes legacy
for host in '[2001:db8::81]' '[2001:db8::80]'; do
	until_true prints 'from .*100\.127\.' from_outside 2001:db8::1 "$host"
	until_true big from_outside 2001:db8::1 "$host"
	every_size "$host" outside
done
outside ip route add fd64:ff9b::/96 via 2001:db8::80
not from_outside 2001:db8::1 '[fd64:ff9b::a29:a]' || fail 'the prefix is reachable from outside'
berth delete -yes nat64 legacy
shows floating_ip legacy 'a nat64 gateway to router'
one_gateway() { [ "$(daemons tayga | wc -l)" -eq 1 ]; }
until_true one_gateway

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
until_true omits "\"$node\"" berth describe nat64 mixed
ready nat64 mixed
until_true from_job six four.default.berth

say 'The well-known prefix reaches public addresses'
outside ip address add 198.20.0.1/32 dev lo # tayga refuses the ranges for documentation
sed 's|^  router = "mixed"|&\n  prefix = "64:ff9b::/96"|' "$examples/sites/nat64.hcl" | berth apply -f - -wait 5m
until_true prints 'from .*203\.0\.113\.10\W' from_job six '[64:ff9b::c614:1]'
berth apply -f "$examples/sites/nat64.hcl" -wait 5m

say 'Deletion removes the gateway and the synthesized records'
lookup() { inside six busybox nslookup outside.corp.example fd60::2; }
until_true mentions 'fd64:ff9b::cb00:7101' lookup
berth delete -yes nat64 mixed
only_ipv4() {
	local answer
	answer=$(mentions '203\.0\.113\.1|fd64' lookup) && omits fd64 echo "$answer"
}
until_true only_ipv4
until_true no_appliances
[ -z "$(daemons tayga)" ] || fail 'tayga still runs'
say Done
