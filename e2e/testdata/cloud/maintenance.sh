# No request through a load balancer fails while all three hosts, each with a server, are patched and
# rebooted. It runs the example with all settings at their defaults.
# Usage: cloudlab run bash maintenance.sh PROGRAM, where PROGRAM is e2e/traffic.
# shellcheck shell=bash source=e2e/cloudlab/lib.sh
. cloudlab/lib.sh
traffic=$LAB/bin/traffic address=192.0.2.100
cp "$1" "$traffic"

# The agents' reboot command only leaves a request, because the hosts share this kernel.
cat >"$LAB/config/reboot.hcl" <<END
agent {
  repair { reboot_command = ["/bin/sh", "-c", "echo >>$LAB/reboot-\$(hostname)"] }
}
END
for host in h1 h2 h3; do
	cloudlab stop $host agent
	cloudlab start $host agent
	until_true prints true attribute $host repair.reboot
done
# firmware shuts each host down when it asks, and boots it with new namespaces and a new boot ID.
firmware() {
	local host
	for host in h1 h2 h3; do
		LIMIT=1200 until_true test -e "$LAB/reboot-$host"
		cloudlab stop $host agent
		cloudlab stop $host server
		cloudlab poweroff $host
		sleep 10
		cloudlab poweron $host
	done
}

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=www \
	-addext "subjectAltName=IP:$address" -keyout "$LAB/www.key" -out "$LAB/www.pem" 2>/dev/null
berth var put tls/www cert=@"$LAB/www.pem" key=@"$LAB/www.key"
berth apply -f - <<END
address_pool "default" { ranges = ["$address"] }
load_balancer "www" {
  listener "http" {
    port = 80
    route { service = "site" }
  }
  listener "https" {
    port = 443
    tls { secrets = ["tls/www"] }
    route { service = "site" }
  }
}
job "site" {
  group "web" {
    count = 4
    network {
      port "http" {}
    }
    service "site" {
      port = "http"
      check "http" {}
    }
    task "server" {
      driver = "exec"
      config {
        command = "/traffic"
        args    = ["serve"]
        mount {
          host_path = "$traffic"
          path      = "/traffic"
        }
      }
      resources {
        cpu    = "50m"
        memory = "64MiB"
      }
    }
  }
}
END
settle() {
	until_true prints '2 of 2 ready' berth get load_balancer www
	until_true prints 'site +4/4' berth get load_balancer www
}
boot_ids() { berth node status -t '{{range .}}{{.boot_id}} {{end}}' | xargs -n 1; }
settle
until_true curl -fsS --noproxy '*' -m 10 --cacert "$LAB/www.pem" "https://$address/"
before=$(boot_ids)

say 'The upgrade check'
berth operator snapshot save "$LAB/before.snap"
show berth operator upgrade check || true

say 'The maintenance'
"$traffic" load $address "$LAB/www.pem" >"$LAB/load.log" 2>&1 &
load=$!
until_true grep started "$LAB/load.log"
firmware &
berth apply -var script="hostname >>$LAB/patched" -f ../examples/operate/maintenance.hcl
show berth node maintain status patch
show berth node maintain resume patch || { cat "$LAB/load.log" && berth node maintain status patch && fail 'the maintenance did not complete'; }
settle

say Result
kill "$load"
status=0
wait "$load" || status=$?
cat "$LAB/load.log"
[ $status -eq 0 ] || fail 'requests failed'
[ "$(xargs <"$LAB/patched")" = 'h1 h2 h3' ] || fail "the script ran on: $(cat "$LAB/patched")"
[ "$(cat "$LAB"/reboot-h? | wc -l)" -eq 3 ] || fail 'a host was not rebooted exactly once'
omits "$before" boot_ids || fail 'a host kept its boot ID'
prints '^3$' berth node status -filter 'eligibility == "eligible"' -t '{{len .}}' >/dev/null || fail 'a node is still ineligible'
prints '^0$' berth incident list -all -t '{{len .}}' >/dev/null || note "incidents: $(berth incident list -all)"
