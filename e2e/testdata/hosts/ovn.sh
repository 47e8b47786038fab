# shellcheck shell=dash disable=SC2016 # tasks expand their own scripts
# Two nodes on the kernel datapath: "host", and "far" in a network namespace that is also the outside.
mkdir -p /usr /ovn
for tag in usr ovn; do mount -t 9p -o trans=virtio,ro,cache=loose,msize=512000 $tag /$tag || fail "mounting /$tag"; done
ln -s usr/lib /lib
ln -s usr/lib64 /lib64
export PATH=$PATH:/ovn/bin:/ovn/sbin:/ovn/lib/openvswitch-switch
ip=/usr/bin/ip
[ -e $ip ] || ip=/usr/sbin/ip
mkdir -p /run/netns /var
ln -s /run /var/run
$ip -batch - <<END || fail 'wiring'
netns add far
netns add outside
netns add rack
netns add remote
link add eth2 up type veth peer name eth0 netns rack
link add eth0 up type veth peer name eth0 netns far
link add eth1 up type veth peer name eth0 netns outside
address add 192.0.2.1/24 dev eth0
END
for peer in far:192.0.2.2 outside:203.0.113.1 rack:10.3.0.9; do
	printf 'link set lo up\nlink set eth0 up\naddress add %s/24 dev eth0\n' "${peer#*:}" | $ip -n "${peer%:*}" -batch -
done

# "outside" is the IPv6 router of "remote", to which it forwards at most 1280 bytes.
$ip -n outside -batch - <<END || fail 'wiring'
link add eth1 up type veth peer name eth0 netns remote
address add 2001:db8::1/64 dev eth0 nodad
address add 2001:db8:1::1/64 dev eth1 nodad
route add 2001:db8:1::2 dev eth1 mtu lock 1280
END
printf 'link set eth0 up\naddress add 2001:db8:1::2/64 dev eth0 nodad\nroute add default via 2001:db8:1::1\n' | $ip -n remote -batch -
nsenter -n/run/netns/outside sh -c 'echo 1 >/proc/sys/net/ipv6/conf/all/forwarding'

# eth0 has the host's address, so the agent must refuse to put it on a bridge.
echo 'agent {
  address = "192.0.2.1"
  ovn { physical_networks = { public = "eth1", rack = "eth2", wrong = "eth0" } }
}' >/etc/berth.d/ovn.hcl
export BERTH_ADDR=192.0.2.1:7461
BERTH_INSECURE=true berth server -name host -data-dir /data/server -config /etc/berth.d -bind 192.0.2.1 -bootstrap-expect 1 >/tmp/server.log 2>&1 &
berth agent -name host -data-dir /data -config /etc/berth.d -drivers exec -servers $BERTH_ADDR >/tmp/agent.log 2>&1 &
agent=$!
BERTH_AGENT_ADDRESS=192.0.2.2 nsenter -n/run/netns/far berth agent -name far -data-dir /data/far -drivers exec -servers $BERTH_ADDR >/tmp/far.log 2>&1 &
expect 'far +ready' berth node status
expect 'host +ready' berth node status
expect 'kernel datapath: 2' berth network enable -wait 5m
expect 'eth0 has the address 192.0.2.1' berth node status -json host

job() { # job NAME ADDRESS SCRIPT [NODE NETWORK]
	cat <<END
job "$1" {
  constraint {
    attribute = "node.name"
    value     = "${4:-$1}"
  }
  group "g" {
    network {
      attach "${5:-private}" {
        address         = "$2"
        security_groups = ["web"]
      }
    }
    service "$1" {}
    task "$1" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "$3"]
      }
    }
  }
}
END
}
{
	cat <<END
external_network "public" {
  physical { name = "public" }
  subnets = ["203.0.113.0/24", "2001:db8::/64"]
  ranges  = ["203.0.113.10-203.0.113.19", "2001:db8::10-2001:db8::19"]
}
network "private" {
  subnets = ["10.0.0.0/24"]
}
network "rack" {
  subnets = ["10.3.0.0/24"]
  physical { name = "rack" }
}
router "main" {
  networks           = ["private", "rack"]
  gateway            = "public"
  external_addresses = ["203.0.113.15"]
}
security_group "web" {
  ingress { ports = ["8080/tcp", "7000-7001/udp"] }
}
virtual_ip "far" {
  network = "private"
  ports   = ["7000/udp", "7001/udp"]
}
floating_ip "shared" {
  external_network   = "public"
  network            = "private"
  use_router_address = true
  forward {
    port   = "8000-8001/udp"
    target = "far.g[0]"
    to     = 7000
  }
}
network "six" {
  subnets = ["fd06::/64"]
  gateway = "public"
}
virtual_ip "six" {
  network   = "six"
  addresses = ["fd06::99"]
  ports     = ["7000/udp"]
}
floating_ip "six" {
  external_network = "public"
  address          = "2001:db8::19"
  target           = "six.g[0]"
}
floating_ip "ports" {
  external_network = "public"
  address          = "203.0.113.18"
  forward {
    port   = "7000/udp"
    target = "host.g[0]"
  }
  forward {
    port   = "7001/udp"
    target = "far.g[0]"
  }
}
network "office" {
  subnets = ["10.9.0.0/24"]
  mtu     = 1300
}
router "office" { networks = ["office"] }
floating_ip "web" {
  external_network = "public"
  address          = "203.0.113.19"
  target           = "far.g[0]"
}
END
	job far 10.0.0.12 'nc -ll -p 8081 -e echo secret & exec nc -ll -p 8080 -e head -c 300000 /dev/zero'
	job host 10.0.0.11 'while :; do echo got $(nc -w 20 10.0.0.12 8080 </dev/null | wc -c) and $(nc -w 2 10.0.0.12 8081 </dev/null | wc -c); sleep 10; done'
	job office 10.9.0.9 'exec sleep 9999' host office
	job six fd06::9 'exec sleep 9999' far six
} >/tmp/all.hcl
berth apply -f /tmp/all.hcl -wait 10m || fail 'apply'

# Full-size packets cross the tunnel with offloads on, and the security group drops the other port.
expect 'got 300000 and 0' logs host
expect '^300000' nsenter -n/run/netns/outside sh -c 'nc -w 10 203.0.113.19 8080 </dev/null | wc -c'
expect 'genev_sys_6081' ovs-dpctl show
if logs host | grep 'and [1-9]'; then fail 'a closed port answered'; fi

# at NAME COMMAND... runs a command in the network namespace of a host or, with "job-", of a job.
at() {
	name=$1
	shift
	nsenter -n"/run/netns/$name" "$@"
}
berth alloc status -t '{{range .}}{{.id}} {{.job}}{{"\n"}}{{end}}' | grep . | while read -r id name; do
	ln -s "/run/berth/netns/$id" "/run/netns/job-$name"
	at "job-$name" datagram serve "$name" 7000 7001 &
done
at rack $ip route add default via 10.3.0.1

# check REGEXP COMMAND... is like expect, but the test continues, so that one boot shows every broken path.
broken=
check() {
	pattern=$1
	shift
	for _ in 1 2 3 4; do
		if "$@" >/tmp/out 2>&1 && grep -Eq "$pattern" /tmp/out; then
			echo "ok: $*"
			return
		fi
		sleep 3
	done
	echo "BROKEN: $*: $(cat /tmp/out)"
	broken=1
}
every_size() { # every_size FROM HOST:PORT
	for ns in "$1" job-far; do at "$ns" $ip route flush cache; done
	check 'all arrived' at "$1" datagram send "$2" 100 1273 1414 1415 1473 4000 20000
}
for to in 10.0.0.12:7000 10.0.0.254:7001 203.0.113.18:7001; do every_size job-host $to; done
for to in 203.0.113.19:7000 203.0.113.18:7000 203.0.113.18:7001 203.0.113.15:8001; do every_size outside $to; done
every_size rack 10.0.0.254:7001
every_size job-far 10.0.0.254:7001
every_size job-six '[fd06::99]:7000'

# The kernel needs no flows for single fragments, and passes the small fragments that the userspace datapath drops.
expect '^0$' sh -c 'ovs-ofctl dump-flows unix:/data/ovn/br-int.mgmt >/tmp/flows && grep -c nw_frag=first /tmp/flows'
at job-host $ip route add 10.0.0.12 dev eth0 mtu lock 300
check 'all arrived' at job-host datagram send 10.0.0.12:7000 1000

# The kernel also translates "packet too big" from outside, which the userspace datapath damages.
check 'all arrived' at remote datagram send '[2001:db8::19]:7000' 100 1300
check 'mtu 1280' at job-six $ip route get 2001:db8:1::2

# A mirror's target counts its copies as datagrams to a closed port. Each exchange has two packets.
echo 'traffic_mirror "ids" {
  network = "private"
  sources = ["far"]
  target  = "office.g[0]"
}' | berth apply -f - -wait 5m || fail 'apply'
copies() { at job-office awk '/^Udp: [0-9]/ { print $3 }' /proc/net/snmp; }
mirrored() {
	before=$(copies)
	at outside datagram send 203.0.113.19:7000 100 1400 >/dev/null && sleep 1 && echo $(($(copies) - before))
}
check '^([4-9]|[0-9]{2,})$' mirrored
berth delete -yes traffic_mirror ids || fail 'deleting the mirror'

# Open flows follow their targets. The same change connects two routers by a tunnel with the kernel's ESP.
for to in 203.0.113.19:7000 203.0.113.18:7001; do check ': far' at outside datagram flow $to 100; done
berth var put vpn/key key='a key for the test' || fail 'storing the key'
{
	sed 's/"far.g/"host.g/' /tmp/all.hcl
	printf 'vpn "%s" {\n router = "%s"\n external_network = "public"\n address = "%s"\n remote_address = "%s"\n remote_subnets = [%s]\n key = "vpn/key"\n}\n' \
		main main 203.0.113.16 203.0.113.17 '"10.9.0.0/24"' office office 203.0.113.17 203.0.113.16 '"10.0.0.0/24", "10.3.0.0/24"'
} | berth apply -f - -detach || fail 'apply'
flow() { # flow HOST:PORT also prints the daemons' warnings, which a failure then shows
	at outside datagram flow "$1" 100
	grep -h WARN /tmp/server.log /tmp/agent.log /tmp/far.log | tail -20
}
for to in 203.0.113.19:7000 203.0.113.18:7001; do expect '^100 bytes: host' flow $to; done
grep -h 'cannot follow the flows' /tmp/agent.log /tmp/far.log
expect 'main +ready' berth describe vpn main
expect 'datapath +"kernel"' berth describe vpn main
expect 'all arrived' at job-far datagram send 10.9.0.9:7000 100
every_size job-far 10.9.0.9:7000
every_size rack 10.9.0.9:7000
every_size job-office 10.0.0.254:7000
check 10.0.0.254 at job-office nslookup -type=A far.default.berth 10.0.0.2
[ -z "$broken" ] || fail 'some paths are broken'

for name in host far office six; do berth job stop -purge -yes $name || fail "stopping $name"; done
for object in vpn:main vpn:office floating_ip:web floating_ip:ports floating_ip:shared floating_ip:six virtual_ip:far virtual_ip:six security_group:web \
	router:main router:office network:six network:private network:rack network:office external_network:public ovn:default; do
	expect 'not found|no .* named' sh -c "berth delete -yes ${object%:*} ${object#*:}; berth get ${object%:*} ${object#*:}"
done
expect '^0$' sh -c "$ip link | grep -cE 'br-int|bx-|ovs-system|genev'"
kill $agent
