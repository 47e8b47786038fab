# Dual-stack load balancers, one with a pool and one on a tenant network, forward datagrams of every size,
# follow their instances, fail over, and report why they cannot carry traffic.
# shellcheck shell=bash source=e2e/testdata/cloud/common.sh
. testdata/cloud/common.sh
command -v haproxy >/dev/null || fail 'haproxy is not in PATH'
pool=(192.0.2.100 2001:db8::100) tenant=(203.0.113.80 2001:db8:1::80)
ip address add 2001:db8::254/64 dev underlay nodad
for n in 1 2 3; do cloudlab on h$n ip address add 2001:db8::$n/64 dev eth0 nodad; done
cloudlab on outside ip address add 2001:db8:1::1/64 dev eth0 nodad
berth network enable -wait 5m

# service NAME VERSION NETWORK prints a job that appends its version to each datagram.
service() {
	cat <<END
job "$1" {
  group "g" {
    network {
      $3
    }
    service "$1" { port = "echo" }
    update { min_healthy_time = "1s" }
    task "echo" {
      driver = "exec"
      config {
        command = "/usr/bin/python3"
        args    = ["-c", "import os, socket\ns = socket.socket(type=socket.SOCK_DGRAM)\ns.bind(('', int(os.environ['BERTH_PORT_ECHO'])))\nwhile True:\n data, client = s.recvfrom(65535)\n s.sendto(data + b'$2', client)"]
      }
    }
  }
}
END
}
services() {
	service pool "$1" $'mode = "bridge"\nport "echo" {\nto = 7000\nprotocol = "udp"\n}'
	service tenant "$1" $'attach "private" { security_groups = ["echo"] }\nport "echo" {\nto = 7000\nprotocol = "udp"\n}'
}
allow() { printf 'security_group "echo" {\n ingress {\n ports = ["%s"]\n from = ["load_balancer:tenant"]\n }\n}\n' "$1"; }
# ask ADDRESS SIZE prints the version that answers. All calls for an address are one flow.
ask() {
	local from=()
	[[ " ${tenant[*]} " != *" $1 "* ]] || from=(cloudlab on outside)
	"${from[@]}" python3 - "$@" <<'END'
import os, socket, sys
s = socket.socket(socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET, socket.SOCK_DGRAM)
s.settimeout(2)
s.bind(("", 4000))
s.connect((sys.argv[1], 53))
sent = os.urandom(int(sys.argv[2]))
s.send(sent)
answer = s.recv(65535)
assert answer.startswith(sent)
print(answer[len(sent):].decode())
END
}
all_answer() { for address in "${pool[@]}" "${tenant[@]}"; do until_true prints "^$1\$" ask "$address" "${2:-10}"; done; }

{
	services v1
	allow 7000/udp
	cat <<END
address_pool "default" { ranges = ["${pool[0]}", "${pool[1]}"] }
external_network "public" {
  physical { name = "public" }
  subnets = ["203.0.113.0/24", "2001:db8:1::/64"]
  ranges  = ["203.0.113.79-203.0.113.99", "2001:db8:1::7f-2001:db8:1::99"]
}
network "private" {
  subnets = ["10.0.0.0/24", "fd00::/64"]
  gateway = "public"
}
END
} | berth apply -wait 10m -f -
berth apply -wait 10m -f - <<'END'
load_balancer "pool" {
  dual_stack = true
  listener "udp" {
    port     = 53
    protocol = "udp"
    route { service = "pool" }
  }
}
load_balancer "tenant" {
  dual_stack = true
  listener "udp" {
    port     = 53
    protocol = "udp"
    route { service = "tenant" }
  }
  listener "http" {
    port = 53
    route {
      redirect { scheme = "https" }
    }
  }
}
END
show berth get load_balancer pool
show berth get load_balancer tenant

say 'Both families answer, and are exported'
all_answer v1
for host in "${tenant[0]}" "[${tenant[1]}]"; do
	until_true prints '^308$' cloudlab on outside curl -gs --noproxy '*' -m 5 -w '%{http_code}' "http://$host:53/"
done
for address in "${pool[1]}" "${tenant[1]}"; do
	prints "ipv6_address += \"$address\"" berth get load_balancer -o hcl || fail "the export lacks $address"
done

say 'Flows follow an update'
services v2 | berth apply -wait 10m -f -
all_answer v2

say 'A security group or a dead uplink is the reason in the status'
allow 7000/tcp | berth apply -f -
output_of prints 'security group "echo" has no ingress rule for 7000/udp' berth get load_balancer tenant
allow 7000/udp | berth apply -f -
for host in h1 h2 h3; do cloudlab cut $host eth1; done
output_of prints 'Reason +floating_ip: ' berth get load_balancer tenant
for host in h1 h2 h3; do cloudlab heal $host eth1; done
until_true prints '^load_balancer/tenant +ready' berth get load_balancer tenant

say 'Datagrams need no agent or server'
for role in server agent; do for host in h1 h2 h3; do SIGNAL=KILL cloudlab stop $host $role; done; done
all_answer v2
for role in server agent; do for host in h1 h2 h3; do cloudlab start $host $role; done; done
for name in pool tenant; do until_true prints '2 of 2 ready' berth get load_balancer $name; done

say 'Large datagrams arrive'
for size in 1400 1472 4000 20000; do all_answer v2 $size; done

say "The holder of the pool's addresses loses power"
cloudlab poweroff "$(output_of prints "${pool[0]},${pool[1]}" berth get load_balancer pool | awk '{ print $2 }')"
all_answer v2
say Done
