# A bare-metal machine resolves names and reaches a virtual IP. Its BMC is simulated, and "outside" plays its system.
# shellcheck shell=bash source=e2e/testdata/cloud/sites.sh
. testdata/cloud/sites.sh
PATH=$1:$PATH # the helper programs
echo 'agent { drivers = ["exec", "metal"] }' >"$LAB/h1/agent.d/metal.hcl"
cloudlab stop h1 agent
cloudlab start h1 agent
berth network enable -wait 5m
until_true berth machine conductor approve h1
cloudlab on h1 metallab network
cloudlab on h1 setsid -f metallab run -redfish -disk system:16 "$LAB/m1" </dev/null >"$LAB/m1.log" 2>&1
until_true test -e "$LAB/m1/bmc"
echo secret | berth machine enroll m1 -adopt -bmc "$(cat "$LAB/m1/bmc")" -insecure-tls -username admin -password-file - \
	-boot-mac 52:54:00:77:00:01 -physical-network public
berth machine adopt m1 -job database -group machine
head -c 1048576 /dev/zero >"$LAB/empty.img"
berth image import -format raw empty "$LAB/empty.img"
{
	web web apps 10.51.0.10 web
	cat <<END
network "rack" {
  subnets = ["10.50.0.0/24", "fd50::/64"]
  physical { name = "public" }
}
network "apps" { subnets = ["10.51.0.0/24"] }
router "main" { networks = ["rack", "apps"] }
security_group "web" {
  ingress { from = ["network:rack"] }
}
virtual_ip "web" {
  network = "apps"
  ports   = ["8080/tcp"]
}
dns_zone "corp" {
  domain   = "corp.example"
  networks = ["rack"]
  record {
    name   = "nas"
    values = ["10.50.0.77"]
  }
}
END
} | berth apply -f - -wait 5m
no_appliances || fail 'a network without machines has an appliance'
berth job run -detach - <<END
job "database" {
  group "machine" {
    network {
      attach "rack" { addresses = ["10.50.0.9", "fd50::9"] }
    }
    task "os" {
      driver = "metal"
      config { image = "empty" }
    }
  }
}
END
outside ip address add 10.50.0.9/24 dev eth0
outside ip address add fd50::9/64 dev eth0 nodad
outside ip route add 10.51.0.0/24 via 10.50.0.1
names() {
	resolves web.default.berth 10.50.0.2 10.51.0.254
	resolves nas.corp.example fd50::2 10.50.0.77
}
works() {
	shows network rack 'served by node'
	names
	until_true prints 'from .*10\.50\.0\.9\W' from_outside 10.50.0.9 10.51.0.254
	until_true big from_outside 10.50.0.9 10.51.0.254
}

say 'The machine resolves a service and a private zone, and connects to the virtual IP'
works

say 'A task on the same network still has its own DNS server'
web neighbor rack 10.50.0.20 web | berth apply -f - -wait 5m
until_true prints 'from .*10\.50\.0\.20\W' from_job neighbor web.default.berth
names

say 'Names resolve while the agent is down'
node=$(detail network rack machine_dns)
node=${node##* }
cloudlab stop "$node" agent
names
cloudlab start "$node" agent
exports "$node" '^berth_machine_dns_up.*"rack".* 1$'

say 'Another node takes over when the link fails'
cloudlab cut "$node" eth1
until_true omits "node $node" berth describe network rack
works
say Done
