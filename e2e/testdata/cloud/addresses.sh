# Runs the examples of blocks, forwards and mirrors with a tenant's token. The arguments are a container image and a VM's disk.
# shellcheck shell=bash source=e2e/testdata/cloud/sites.sh
. testdata/cloud/sites.sh
berth network enable -wait 5m
berth apply -f "$examples/cloud/public.hcl"
token=$(berth token create -t '{{.secret}}' red admin:red)
export BERTH_NAMESPACE=red
tenant() { BERTH_TOKEN=$token berth "$@"; }
page() { outside curl -fsS --noproxy '*' --max-time 5 "http://$1"; }

say "Forwards on the router's address"
tenant apply -f "$examples/networks/forwards.hcl" -wait 5m
berth apply -n blue -f "$examples/networks/forwards.hcl" -wait 5m
red=$(detail floating_ip site address) blue=$(BERTH_NAMESPACE=blue detail floating_ip site address)
for port in 9000 9001; do until_true prints 'hello from red' page "$red:$port"; done
prints "gateway +public $red\$" tenant network status private

say 'A VM, and a container that has the network as its second'
cat >"$LAB/old.hcl" <<END
network "front" { subnets = ["10.9.0.0/24"] }
job "box" {
  group "g" {
    network {
      attach "front" {}
      attach "private" {}
    }
    task "box" {
      driver = "container"
      config {
        image   = "oci-archive:$1"
        command = "sleep"
        args    = ["9999"]
        init    = true
      }
    }
  }
}
job "db" {
  group "vm" {
    network {
      attach "private" { address = "10.0.0.60" }
    }
    task "vm" {
      driver = "qemu"
      config { image = "$2" }
      resources { memory = "256MiB" }
    }
  }
}
END
berth apply -f "$LAB/old.hcl" -wait 10m
LIMIT=600 until_true prints 'hello from db' from_job site 10.0.0.60

say 'Both reach the addresses of the widened subnet'
tenant apply -f "$examples/networks/forwards.hcl" -var subnet=10.0.0.0/23 -wait 5m
prints '^former +10.0.0.48/28' tenant network status private
web new private 10.0.1.9 site | tenant apply -f - -wait 5m
until_true prints 'from .*10\.0\.0\.5' inside box timeout 5 wget -qO- http://10.0.1.9:8080/cgi-bin/me
until_true prints 'from .*10\.0\.0\.60' berth logs db
until_true prints 'from ' from_job site new.red.berth
until_true mentions 'g-0.new.red.berth' inside site busybox nslookup 10.0.1.9
until_true prints 'hello from db' from_job new vm-0.db.red.berth
until_true prints 'hello from red' page "$red:9000"

say 'Further blocks'
berth apply -f "$examples/networks/blocks.hcl" -wait 5m
outside ip address add 198.51.100.30/28 dev eth0
outside ip route add 198.19.7.0/29 via 203.0.113.5
for address in 198.51.100.17 198.19.7.0; do
	printf 'floating_ip "new" {\n external_network = "public"\n address = "%s"\n target = "new.g[0]"\n}\n' $address | tenant apply -f - -wait 5m
	until_true big from_outside 203.0.113.1 $address
done
shows external_network public '1 of 8 addresses used'
mentions 'has the address 198.19.7.0' berth apply -f "$examples/cloud/public.hcl"
printf 'floating_ip "db" {\n external_network = "public"\n target = "db.vm[0]"\n}\n' >"$LAB/closed.hcl"
mentions 'accepts no connections from outside' tenant apply -f "$LAB/closed.hcl" -wait 5m

say "A mirror copies the tenant's packets, and not those of a tenant with the same addresses"
tenant apply -f "$examples/networks/mirror.hcl" -wait 5m
sensed() { cat "$LAB"/h?/agent/allocs/*/logs/print.stdout.*; }
copied() { page "$blue:9000/?blue" && page "$red:9000/?$1" && prints "^key 11 .*GET /\?$1" sensed; }
until_true copied first
until_true prints '^key 10 .*hello from red' sensed
until_true prints '^key 10 .*GET /cgi-bin/me' sensed # from the VM
full_size() { big from_outside 203.0.113.1 198.19.7.0 && prints '^key 10 length 1456' sensed; }
until_true full_size
for host in h1 h2; do cloudlab stop $host agent; done
until_true copied without-agents
for host in h1 h2; do cloudlab start $host agent; done
omits blue sensed || fail "the mirror copied another tenant's packets"

say 'The VM is a target too, and the two mirrors do not copy their copies'
printf 'traffic_mirror "vm" {\n network = "private"\n target = "db.vm[0]"\n}\n' | tenant apply -f - -wait 5m
counted() { copied two-mirrors && prints 'datagrams [0-9]{2}' berth logs db; }
until_true counted
omits '\\x02\\xbe\\x00T' sensed || fail 'a copy was copied'

say 'The VM migrates with its former subnet'
berth alloc migrate "$(berth network status -t '{{range .}}{{if eq .instance "db.vm[0]"}}{{.alloc_id}}{{end}}{{end}}')"
until_true prints 'hello from db' from_job new 10.0.0.60

say 'Deleted mirrors leave nothing behind'
tenant delete -yes traffic_mirror ids vm
until_true no_appliances
# shellcheck disable=SC2016 # expanded on the host
leftovers() { cloudlab on "$1" sh -c 'ip link show type vxlan; for d in $(ip -o link | grep -o "bp[0-9a-v]\{13\}"); do tc filter show dev $d ingress; tc filter show dev $d egress; done'; }
for host in h1 h2; do until_true omits . leftovers $host; done

say 'The former DNS address becomes an ordinary one'
for job in site box db; do berth job stop -purge -yes $job; done
until_true omits '^former' tenant network status private
web heir private 10.0.0.50 site | tenant apply -f - -wait 5m
until_true prints 'from .*10\.0\.0\.50' from_job heir new.red.berth

say "The tenant's export applies unchanged"
tenant apply -f "$examples/networks/mirror.hcl" -wait 5m
printf 'traffic_mirror "audit" {\n network = "front"\n collector = "192.0.2.254"\n}\n' | berth apply -f -
tenant get all -o hcl >"$LAB/export.hcl"
for text in use_router_address traffic_mirror; do grep -q $text "$LAB/export.hcl"; done
not grep collector "$LAB/export.hcl" || fail "the export has an operator's mirror"
tenant apply -f "$LAB/export.hcl" -wait 5m | tee "$LAB/applied"
not grep -E 'created|updated' "$LAB/applied" || fail 'the export changed something'
say Done
