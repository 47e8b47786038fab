# Shared by the tests of BGP, VPNs and NAT64.
# shellcheck shell=bash source=e2e/cloudlab/lib.sh
. cloudlab/lib.sh
# shellcheck disable=SC2034 # the scripts that source this file use it
examples=$PWD/../examples
outside() { cloudlab on outside "$@"; }

# The web servers answer /cgi-bin/me with the client's address, and /big with 300 kB.
mkdir -p "$LAB/www/cgi-bin"
# shellcheck disable=SC2016 # expanded by the server
printf '#!/bin/sh\necho; echo "from $REMOTE_ADDR."\n' >"$LAB/www/cgi-bin/me"
chmod +x "$LAB/www/cgi-bin/me"
head -c 300000 /dev/zero >"$LAB/www/big"
outside setsid -f busybox httpd -f -p 8080 -h "$LAB/www" </dev/null >/dev/null 2>&1

# web NAME NETWORK ADDRESS SECURITY_GROUP prints a job with such a server on h1.
web() {
	cat <<END
job "$1" {
  constraint {
    attribute = "node.name"
    value     = "h1"
  }
  group "g" {
    network {
      attach "$2" {
        address         = "$3"
        security_groups = ["$4"]
      }
      port "http" { to = 8080 }
    }
    service "$1" { port = "http" }
    task "httpd" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "mkdir -p cgi-bin; printf '#!/bin/sh\\\\necho; echo from \$REMOTE_ADDR.\\\\n' >cgi-bin/me; chmod +x cgi-bin/me; head -c 300000 /dev/zero >big; exec busybox httpd -f -p 8080"]
      }
    }
  }
}
END
}

alloc_of() { berth alloc status -t '{{range .}}{{.id}} {{.job}} {{.status}}{{"\n"}}{{end}}' | awk -v job="$1" '$2 == job && $3 == "running" { print $1; exit }'; }
# inside JOB COMMAND... runs a command in a job's instance, and next_to only in its network namespace.
inside() { berth alloc exec "$(alloc_of "$1")" "${@:2}"; }
next_to() { cloudlab on h1 nsenter --net="/run/berth/netns/$(alloc_of "$1")" "${@:2}"; }
# echoes JOB answers datagrams on the port of the job's web server.
echoes() { next_to "$1" setsid -f datagram serve "$1" 8080 </dev/null >/dev/null 2>&1; }
# every_size HOST PREFIX... sends datagrams around each MTU, with a prefix such as "outside".
every_size() {
	until_true "${@:2}" datagram send "$1:8080" 100
	for family in -4 -6; do "${@:2}" ip $family route flush cache; done
	until_true "${@:2}" datagram send "$1:8080" 1232 1253 1273 1353 1373 1395 1415 1453 1473 4000 8900
}
# resolves NAME SERVER ADDRESS waits until a DNS server gives the outside host an address.
resolves() { until_true mentions "Address: $3\$" outside timeout 5 busybox nslookup -type=A "$1" "$2"; }
# from_job JOB HOST [PATH] and from_outside SOURCE HOST [PATH] request a page.
from_job() { inside "$1" timeout 10 busybox wget -Y off -qO- "http://$2:8080/${3:-cgi-bin/me}"; }
from_outside() { outside curl -gfsS --noproxy '*' --max-time 5 --interface "$1" "http://$2:8080/${3:-cgi-bin/me}"; }
big() { [ "$("$@" big | wc -c)" -eq 300000 ]; }
not() { ! "$@"; }
# shows KIND NAME REGEXP waits for a resource's description, and prints the matching line.
shows() { output_of prints "$3" berth describe "$1" "$2" | cut -c 1-300; }
ready() { shows "$1" "$2" "$2 +ready"; }
# daemons PROGRAM prints the PIDs of the lab's processes of an engine.
daemons() { pgrep -x "$1" || true; }
no_appliances() { for host in "$LAB"/h?; do omits 'bs[0-9a-f]{13}' cloudlab on "${host##*/}" ip link || return; done; }
# exports HOST REGEXP waits for a metric of an agent that the script has restarted.
export BERTH_AGENT_METRICS_ADDRESS=127.0.0.1:7467
exports() { until_true prints "$2" cloudlab on "$1" curl -fsS --noproxy '*' "http://$BERTH_AGENT_METRICS_ADDRESS/metrics"; }
