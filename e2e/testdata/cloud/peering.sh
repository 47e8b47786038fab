# Two secured clusters: eu on h1, and us on h2. Both nodes have the address 10.0.0.1 behind NAT, and both
# tenant networks are 10.20.0.0/24.
# shellcheck shell=bash
# shellcheck source=e2e/cloudlab/lib.sh
. cloudlab/lib.sh
unset BERTH_ADDR BERTH_TOKEN BERTH_CACERT
declare -A hosts=([eu]=h1 [us]=h2)

at() { cloudlab on "${hosts[$1]}" "${@:2}"; }
eu() { at eu berth -context eu "$@"; }
us() { at us berth -context us "$@"; }
state() { [ "$($1 peer list -t '{{range .}}{{.state}}{{end}}')" = "$2" ]; }

# cut drops all packets between the clusters. The hosts' links stay up.
cut() { for device in h1-eth0 h1-eth1; do ip link set $device nomaster; done; }
heal() { ip link set h1-eth0 master underlay && ip link set h1-eth1 master public; }

create_cluster() {
	local region=$1 host=${hosts[$1]} token
	at "$region" ip link add lan up type bridge
	at "$region" ip address add 10.0.0.1/24 dev lan
	at "$region" iptables -t nat -A PREROUTING -d "192.0.2.${host#h}" -p tcp --dport 7465:7466 -j DNAT --to-destination 10.0.0.1
	mkdir -p "$LAB/$host"/{server,agent}.d
	echo "region = \"$region\"" >"$LAB/$host/server.d/region.hcl"
	printf 'region = "%s"\nagent {\n address = "10.0.0.1"\n dns { address = "127.0.0.1:53" }\n}\n' "$region" >"$LAB/$host/agent.d/region.hcl"
	$region cluster init -name "$host" -config-dir "$LAB/$host/server.d" -data-dir "$LAB/$host/server" -bind 10.0.0.1 >/dev/null
	cloudlab start "$host" server
	token=$(output_of "$region" cluster token create -t '{{.secret}}')
	$region cluster join -name "$host" -config-dir "$LAB/$host/agent.d" -data-dir "$LAB/$host/agent" "$token" >/dev/null
	cloudlab start "$host" agent
	echo 'nameserver 127.0.0.1' >"$LAB/resolv.conf"
	at "$region" mount --bind "$LAB/resolv.conf" /etc/resolv.conf
	until_true prints '^ready$' "$region" node status -t '{{range .}}{{.status}}{{end}}'
}

# get FROM REGION calls the shop of a region from a node.
get() { at "$1" curl -sS -m "${WAIT:-3}" --noproxy '*' "http://shop.default.$2.berth:7467/"; }
answers() { until_true prints "^hello from $3$" get "$1" "$2"; }

say 'Peering'
create_cluster eu
create_cluster us
token=$(eu peer token -advertise 192.0.2.1:7465 us)
show us peer join "$token"
mentions 'already used' us peer join "$token"

say 'Each cluster calls the other'
for region in eu us; do
	sed "s/^peer_gateway .*/peer_gateway \"main\" { advertise = [\"192.0.2.${hosts[$region]#h}:7466\"] }/" ../examples/clusters/shop.hcl >"$LAB/$region.hcl"
	$region apply -f "$LAB/$region.hcl"
done
answers us eu eu
answers eu us us
show us peer list
show us peer service list

say 'A TCP service, and one that is not exported to this peer'
cat >"$LAB/echo.hcl" <<'END'
exported_service "echo" {
  peers    = ["us"]
  protocol = "tcp"
}
exported_service "private" { peers = ["asia"] }
job "echo" {
  group "g" {
    network {
      port "echo" {}
    }
    service "echo" { port = "echo" }
    service "private" { port = "echo" }
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "exec busybox nc -ll -p $BERTH_PORT_ECHO -e cat"]
      }
    }
  }
}
END
eu apply -f "$LAB/echo.hcl"
port=$(output_of prints '^[0-9]+$' us peer service list -t '{{range .}}{{if eq .name "echo"}}{{index .ports 0}}{{end}}{{end}}')
until_true mentions " $port .*addr.berth" at us busybox nslookup -type=srv echo.default.eu.berth
echoes() { [ "$( (echo hello && sleep 0.5) | at us timeout 3 busybox nc echo.default.eu.berth "$port")" = hello ]; }
until_true echoes
mentions NXDOMAIN at us busybox nslookup private.default.eu.berth
prints 'no peer exports' at us curl -sS --noproxy '*' -H 'Host: private.default.eu.berth' http://10.0.0.1:7467/

# hold opens a connection that prints a line every 0.1 s, and "closed" at its end.
hold() { at us sh -c "while echo tick; do sleep 0.1; done | busybox nc echo.default.eu.berth $port; echo closed" >"$LAB/held" 2>&1 & }
ticks() { grep -c tick "$LAB/held" || true; }
ticked_past() { [ "$(ticks)" -gt "$1" ]; }
flowing() { until_true ticked_past $(($(ticks) + 5)); }

say 'Changes keep connections open, and the end of an export closes them'
hold
flowing
eu apply -f "$LAB/eu.hcl" -var replicas=2
cloudlab stop h1 agent
flowing
cloudlab start h1 agent
eu apply -f "$LAB/eu.hcl"
flowing
omits closed cat "$LAB/held" || fail 'a reload closed the connection'
eu delete -yes exported_service echo
until_true grep closed "$LAB/held"

say 'Calls fail over while a region has no instance'
eu job stop -yes shop
answers us eu us
eu job start shop
answers us eu eu

say 'Calls fail over while the link is cut'
cut
begin=$SECONDS
answers us eu us
note "failed over after $((SECONDS - begin)) s"
answers eu us eu
until_true state us disconnected
until_true state eu disconnected
show us peer list
us apply -f "$LAB/us.hcl" -var replicas=2 # local work continues, and the reload remembers the failure
for _ in $(seq 10); do WAIT=60 prints '^hello from us$' get us eu >/dev/null; done
heal
answers us eu eu
answers eu us us
until_true state us connected

say 'The link survives restarts of the servers, and a new CA'
for host in h1 h2; do cloudlab stop $host server; done
answers us eu eu
for host in h1 h2; do cloudlab start $host server; done
until_true prints '"round_trip"' eu peer list -json
bundle() { us describe peering eu | grep '^info'; }
before=$(output_of bundle)
eu mesh rotate -revoke
rotated() { [ "$(bundle)" != "$before" ]; }
until_true rotated
for _ in $(seq 10); do answers us eu eu && answers eu us us; done

say 'Tenant networks with the same subnet'
for region in eu us; do
	$region network enable
	n=${hosts[$region]#h}
	$region apply -f - <<END
external_network "public" {
  physical { name = "public" }
  subnets = ["203.0.113.0/24"]
  ranges  = ["203.0.113.${n}0-203.0.113.${n}9"]
}
network "back" {
  subnets = ["10.20.0.0/24"]
  gateway = "public"
}
peer_gateway "back" { network = "back" }
exported_service "api" {
  peers    = ["*"]
  failover = ["eu", "us"]
}
job "api" {
  group "g" {
    network {
      attach "back" { address = "10.20.0.15" }
      port "http" { to = 8080 }
    }
    service "api" { port = "http" }
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo api in $region >index.html; exec busybox httpd -f -p 8080"]
      }
    }
  }
}
END
done
# inside FROM NAME [PATH] calls a service from the tenant's workload.
inside() { $1 exec api busybox timeout 3 busybox wget -qO- "http://$2.berth:7467/${3:-}"; }
until_true prints '^api in eu$' inside us api.default.eu
until_true prints '^api in us$' inside eu api.default.us
cut
until_true prints '^api in us$' inside us api.default.eu
heal
until_true prints '^api in eu$' inside us api.default.eu

say "A policy in the mesh admits a peer's calls"
eu apply -f - <<'END'
exported_service "ledger" { peers = ["us"] }
service_policy "ledger" {
  allow {
    peer  = "us"
    paths = ["/open"]
  }
}
job "ledger" {
  group "g" {
    mesh {}
    network {
      attach "back" {}
      port "http" { to = 8080 }
    }
    service "ledger" { port = "http" }
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo balance | tee open >closed; exec busybox httpd -f -p 8080"]
      }
    }
  }
}
END
until_true prints '^balance$' inside us ledger.default.eu open
until_true mentions 403 inside us ledger.default.eu closed

say 'The cluster that joined ends the peering'
until_true state us connected
eu apply -f "$LAB/echo.hcl"
until_true echoes
hold
flowing
us peer delete -yes eu
until_true state eu ended
until_true grep closed "$LAB/held"
until_true mentions NXDOMAIN at us busybox nslookup shop.default.eu.berth
until_true prints 'no peer exports' at eu curl -sS --noproxy '*' -H 'Host: shop.default.us.berth' http://10.0.0.1:7467/
say Done
