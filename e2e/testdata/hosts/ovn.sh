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
link add eth0 up type veth peer name eth0 netns far
link add eth1 up type veth peer name eth0 netns outside
address add 192.0.2.1/24 dev eth0
END
for peer in far:192.0.2.2 outside:203.0.113.1; do
	printf 'link set lo up\nlink set eth0 up\naddress add %s/24 dev eth0\n' "${peer#*:}" | $ip -n "${peer%:*}" -batch -
done

# eth0 has the host's address, so the agent must refuse to put it on a bridge.
echo 'agent {
  address = "192.0.2.1"
  ovn { physical_networks = { public = "eth1", wrong = "eth0" } }
}' >/etc/berth.d/ovn.hcl
export BERTH_ADDR=192.0.2.1:7461
berth server -name host -data-dir /data/server -config /etc/berth.d -bind 192.0.2.1 -bootstrap-expect 1 >/tmp/server.log 2>&1 &
berth agent -name host -data-dir /data -config /etc/berth.d -drivers exec -servers $BERTH_ADDR >/tmp/agent.log 2>&1 &
agent=$!
BERTH_AGENT_ADDRESS=192.0.2.2 nsenter -n/run/netns/far berth agent -name far -data-dir /data/far -drivers exec -servers $BERTH_ADDR >/tmp/far.log 2>&1 &
expect 'far +ready' berth node status
expect 'host +ready' berth node status
expect 'kernel datapath: 2' berth network enable -wait 5m
expect 'eth0 has the address 192.0.2.1' berth node status -json host

job() { # job NODE ADDRESS SCRIPT
	cat <<END
job "$1" {
  constraint {
    attribute = "node.name"
    value     = "$1"
  }
  group "g" {
    network {
      attach "private" {
        address         = "$2"
        security_groups = ["web"]
      }
    }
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
  subnets = ["203.0.113.0/24"]
  ranges  = ["203.0.113.10-203.0.113.19"]
}
network "private" {
  subnets = ["10.0.0.0/24"]
  gateway = "public"
}
security_group "web" {
  ingress { ports = ["8080/tcp"] }
}
floating_ip "web" {
  external_network = "public"
  address          = "203.0.113.19"
  target           = "far.g[0]"
}
END
	job far 10.0.0.12 'nc -ll -p 8081 -e echo secret & exec nc -ll -p 8080 -e head -c 300000 /dev/zero'
	job host 10.0.0.11 'while :; do echo got $(nc -w 20 10.0.0.12 8080 </dev/null | wc -c) and $(nc -w 2 10.0.0.12 8081 </dev/null | wc -c); sleep 1; done'
} >/tmp/all.hcl
berth apply -f /tmp/all.hcl -wait 10m || fail 'apply'

# Full-size packets cross the tunnel with offloads on, and the security group drops the other port.
expect 'got 300000 and 0' logs host
expect '^300000' nsenter -n/run/netns/outside sh -c 'nc -w 10 203.0.113.19 8080 </dev/null | wc -c'
expect 'genev_sys_6081' ovs-dpctl show
if logs host | grep 'and [1-9]'; then fail 'a closed port answered'; fi

for name in host far; do berth job stop -purge -yes $name || fail "stopping $name"; done
for object in floating_ip:web security_group:web network:private external_network:public ovn:default; do
	expect 'not found|no .* named' sh -c "berth delete -yes ${object%:*} ${object#*:}; berth get ${object%:*} ${object#*:}"
done
expect '^0$' sh -c "$ip link | grep -cE 'br-int|bx-|ovs-system|genev'"
kill $agent
