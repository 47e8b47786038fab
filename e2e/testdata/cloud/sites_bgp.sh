# Two gateways exchange routes with BIRD, whose host reaches the public subnet only through them.
# shellcheck shell=bash source=e2e/testdata/cloud/sites.sh
. testdata/cloud/sites.sh
berth network enable -wait 5m

for address in 172.20.0.1/32 172.21.0.1/32 2001:db8:20::1/128; do outside ip address add "$address" dev lo; done
outside ip address add 2001:db8:113::1/64 dev eth0 nodad
outside sysctl -qw net.ipv4.fib_multipath_hash_policy=1 net.ipv6.conf.eth0.keep_addr_on_down=1
ip link add outside-eth1 master underlay up type veth peer name eth1 netns outside # for addresses of pools
outside sh -c 'ip address add 192.0.2.200/24 dev eth1 && ip link set eth1 up'

birdc() { command birdc -s "$LAB/bird.ctl" "$@"; }
# border [SED_SCRIPT] starts BIRD, or changes its configuration.
border() {
	sed "${1:-}" >"$LAB/bird.conf" <<END
log "$LAB/bird.log" all;
router id 203.0.113.1;
protocol device { scan time 1; }
protocol kernel { merge paths on; ipv4 { export where source = RTS_BGP; }; }
protocol kernel { merge paths on; ipv6 { export where source = RTS_BGP; }; }
protocol static { ipv4; route 172.20.0.0/24 blackhole; route 172.21.0.0/24 blackhole; route 0.0.0.0/0 blackhole; route 198.18.0.64/26 unreachable; }
protocol static { ipv6; route ::/0 blackhole; }
template bgp any { local as 65000; connect delay time 1; connect retry time 5; error wait time 1, 2; }
template bgp v4 from any { password "correct horse"; ipv4 { import all; export where source = RTS_STATIC; }; }
template bgp v6 from any { ipv6 { import all; export where source = RTS_STATIC; }; }
protocol bgp h1 from v4 { neighbor 203.0.113.2 as 65010; }
protocol bgp h2 from v4 { neighbor 203.0.113.3 as 65010; }
protocol bgp h1v6 from v6 { neighbor 2001:db8:113::2 as 65010; }
protocol bgp h2v6 from v6 { neighbor 2001:db8:113::3 as 65010; }
END
	if [ -S "$LAB/bird.ctl" ]; then prints 'Reconfigur' birdc configure >/dev/null; else outside bird -c "$LAB/bird.conf" -s "$LAB/bird.ctl"; fi
}
# paths PREFIX COUNT succeeds if BIRD has that many routes from the gateways.
paths() { [ "$(birdc show route "$1" | grep -c via || true)" -eq "$2" ]; }
works() {
	ready bgp edge
	until_true paths 198.18.0.80/32 2
	until_true prints 'from .*172\.20\.0\.1\W' from_outside 172.20.0.1 198.18.0.80
}
# shellcheck disable=SC2016 # expanded on the host
forwarded() { cloudlab on "$1" sh -c 'nsenter --net="$(echo /run/berth/netns/site-*)" cat /proc/net/dev' | awk '$1 == "eth1:" { print $3 }'; }
border

say 'A wrong password'
berth var put bgp password='wrong horse'
berth apply -f "$examples/sites/bgp.hcl" -detach
shows bgp edge 'h1 to border: the TCP MD5 signatures do not match'
berth var put bgp password='correct horse'
ready bgp edge
berth get bgp

say 'Only routes within accept are learned'
shows bgp edge '0\.0\.0\.0/0: a default route needs accept_default' >/dev/null
shows bgp edge '172\.21\.0\.0/24: not within accept' >/dev/null
shows bgp edge '198\.18\.0\.64/26: the addresses belong to this cluster' >/dev/null
cat >"$LAB/tenant.hcl" <<END
network "shop" {
  subnets = ["10.20.0.0/24", "fd20::/64"]
  gateway = "routed"
}
network "delegated" { subnets = ["10.64.1.0/24"] }
network "foreign" { subnets = ["10.65.1.0/24"] }
router "plain" {
  networks = ["delegated", "foreign"]
  gateway  = "routed"
  snat     = false
}
security_group "all" {
  ingress {}
}
floating_ip "web" {
  external_network = "routed"
  address          = "198.18.0.80"
  target           = "web.g[0]"
}
floating_ip "web6" {
  external_network = "routed"
  address          = "2001:db8:18::80"
  target           = "web.g[0]"
}
floating_ip "unused" {
  external_network = "routed"
  address          = "198.18.0.81"
}
address_pool "lb" {
  ranges    = ["198.19.0.1-198.19.0.9"]
  interface = "eth0"
}
$(web web shop 10.20.0.10 all)
$(web direct delegated 10.64.1.10 all)
END
berth apply -f "$LAB/tenant.hcl" -wait 5m
works
until_true prints 'from .*198\.18\.0\.80\W' from_job web 172.20.0.1
not from_job web 172.21.0.1 || fail 'an ignored route carries traffic'
until_true prints 'from .2001:db8:20::1' from_outside 2001:db8:20::1 '[2001:db8:18::80]'
until_true big from_outside 172.20.0.1 198.18.0.80

say 'An address in a further block is announced and reachable'
sed 's|^  ranges.*= \[|  routed { subnet = "198.19.7.0/29" }\n&"198.19.7.0", |' "$examples/sites/bgp.hcl" | berth apply -f - -wait 5m
printf 'floating_ip "block" {\n external_network = "routed"\n address = "198.19.7.0"\n target = "web.g[0]"\n}\n' | berth apply -f - -wait 5m
until_true paths 198.19.7.0/32 2
until_true from_outside 172.20.0.1 198.19.7.0
berth delete -yes floating_ip block

say 'The border router spreads connections over both gateways'
first=$(forwarded h1) second=$(forwarded h2)
for _ in $(seq 40); do until_true from_outside 172.20.0.1 198.18.0.80; done
first=$(($(forwarded h1) - first)) second=$(($(forwarded h2) - second))
note "packets from the border router: $first through h1, $second through h2"
((first > 30 && second > 30)) || fail 'a gateway carried no connections'

say 'Only delegated subnets and addresses with a target are announced'
until_true prints 'from .*172\.20\.0\.1\W' from_outside 172.20.0.1 10.64.1.10
for prefix in 10.65.1.0/24 10.20.0.0/24 198.18.0.81/32; do paths "$prefix" 0 || fail "$prefix is announced"; done

say 'Load balancers are announced'
cat >"$LAB/balancers.hcl" <<'END'
load_balancer "tenant" {
  address  = "198.18.0.90"
  replicas = 1
  listener "http" {
    port = 8080
    route { service = "web" }
  }
}
load_balancer "pool" {
  address_pool = "lb"
  address      = "198.19.0.1"
  replicas     = 1
  listener "http" {
    port = 8080
    route {
      redirect { scheme = "https" }
    }
  }
}
END
sed 's/^  asn  *= 65010/&\n  address_pools = ["lb"]/' "$examples/sites/bgp.hcl" | berth apply -f - -wait 5m
berth apply -f "$LAB/balancers.hcl" -wait 5m
until_true prints 'from ' from_outside 172.20.0.1 198.18.0.90
until_true from_outside 192.0.2.200 198.19.0.1
berth delete -yes load_balancer tenant pool
until_true paths 198.18.0.90/32 0
until_true paths 198.19.0.1/32 0

say 'An address is withdrawn while its instance is stopped'
berth job stop -yes web
until_true paths 198.18.0.80/32 0
berth apply -f "$LAB/tenant.hcl" -wait 5m
works

say 'Too many prefixes'
border "s|route 0.0.0.0/0|$(seq -f 'route 172.20.%g.0/24 blackhole;' -s ' ' 10 30) &|"
shows bgp edge 'announces more than 10 routes'
border
works

say 'Wrong AS numbers'
border 's/113.2 as 65010/113.2 as 65011/'
shows bgp edge 'h1 to border: the neighbor refuses the session'
border 's/local as 65000/local as 65001/'
shows bgp edge "h2 to border: the gateway refuses the session; check that the neighbor's AS number is 65000"
border
works

say 'One change reaches several neighbors, here for internal BGP'
border 's/local as 65000/local as 65010; direct/'
sed 's/65000/65010/' "$examples/sites/bgp.hcl" | berth apply -f - -wait 5m
works
until_true paths 2001:db8:18::80/128 2
border
berth apply -f "$examples/sites/bgp.hcl" -wait 5m
works

say 'A gateway loses its link'
start=$SECONDS
cloudlab cut h2 eth1
until_true paths 198.18.0.80/32 1
until_true omits '"via": ?"198.18.0.3"' berth describe bgp edge
for _ in $(seq 10); do until_true from_outside 172.20.0.1 198.18.0.80; done
note "10 connections succeeded $((SECONDS - start)) s after the cut"
shows bgp edge 'gateway h2 has no working link'
cloudlab heal h2 eth1
works

say 'The border router loses its link'
outside ip link set eth0 down
shows bgp edge 'h1 to border: 203.0.113.1 is unreachable'
say 'The link returns'
outside ip link set eth0 up
works

say 'Sessions outlive the agents, and a daemon that dies is restarted'
before=$(daemons gobgpd)
for host in h1 h2; do cloudlab stop $host agent; done
until_true from_outside 172.20.0.1 198.18.0.80
for host in h1 h2; do cloudlab start $host agent; done
works
[ "$(daemons gobgpd)" = "$before" ] || fail 'gobgpd was restarted with its agent'
exports h1 '^berth_bgp_session_up.*"border".* 1$'
exports h1 '^berth_bgp_received_routes.*"border".*"ignored".* 3$'
# shellcheck disable=SC2086 # one argument per process
kill -9 $before
replaced() { [ "$(daemons gobgpd | grep -cvxF "$before")" -eq 2 ]; }
until_true replaced
works

say 'Deletion withdraws everything'
berth delete -yes bgp edge
until_true paths 198.18.0.80/32 0
until_true no_appliances

say 'A neighbor on the external network is the next hop of learned routes'
sed '/^bgp/,$d; /vlan/d; s/"routed"/"flat"/; s/, "2001[^"]*"//; s/198\.18\.0/203.0.113/g; s/^  ranges.*/&\n  router_addresses = ["203.0.113.253"]/' "$examples/sites/bgp.hcl" >"$LAB/flat.hcl"
cat >>"$LAB/flat.hcl" <<END
bgp "flat" {
  external_network = "flat"
  asn              = 65010
  gateway "h1" { addresses = ["203.0.113.2"] }
  gateway "h2" { addresses = ["203.0.113.3"] }
  neighbor "border" {
    address  = "203.0.113.1"
    asn      = 65000
    password = "default/bgp"
    accept   = ["172.20.0.0/16"]
  }
}
network "flat" {
  subnets = ["10.30.0.0/24"]
  gateway = "flat"
}
$(web flat flat 10.30.0.10 all)
END
berth apply -f "$LAB/flat.hcl" -wait 5m
shows bgp flat '^learned .*"via": ?"203.0.113.1"'
until_true paths 203.0.113.10/32 2
until_true prints 'from .*203\.0\.113\.10\W' from_job flat 172.20.0.1
say Done
