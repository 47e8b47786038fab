# A load balancer on a tenant network loses no request when instances and replicas stop, and its floating
# IP survives a host.
# shellcheck shell=bash source=e2e/testdata/cloud/common.sh
. testdata/cloud/common.sh
command -v haproxy >/dev/null || fail 'haproxy is not in PATH'
berth network enable -wait 5m
berth apply -f ../examples/cloud/public.hcl
cat >"$LAB/www.hcl" <<'END'
network "private" {
  subnets = ["10.0.0.0/24"]
  gateway = "public"
}
virtual_ip "site" {
  network = "private"
  ports   = ["80/tcp"]
}
load_balancer "www" {
  address = "203.0.113.80"
  listener "http" {
    port = 80
    route {
      service = "site"
      retries = 0
    }
  }
}
job "site" {
  group "web" {
    count = 2
    constraint { operator = "distinct_hosts" }
    network {
      attach "private" {}
      port "http" { to = 8080 }
    }
    service "site" {
      port = "http"
      check "tcp" { interval = "1s" }
    }
    task "httpd" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "mkdir -p cgi-bin; printf '#!/bin/sh\\nsleep $QUERY_STRING; echo; echo from $HTTP_X_FORWARDED_FOR.\\n' >cgi-bin/a; chmod +x cgi-bin/a; exec busybox httpd -f -p 8080"]
      }
    }
  }
}
END
berth apply -f "$LAB/www.hcl" -wait 10m
get() { cloudlab on outside curl -fsS --noproxy '*' --max-time "${2:-60}" "http://203.0.113.80/cgi-bin/a?$1"; }
# running JOB prints the IDs of a job's running allocations.
running() { berth alloc status -t '{{range .}}{{.id}} {{.job}} {{.status}} {{.desired}}{{"\n"}}{{end}}' | awk -v job="$1" '$2 == job && $3 == "running" && $4 != "stop" { print $1 }'; }
# under_load COMMAND... runs a command while slow requests are in flight, and fails if one of them does.
under_load() {
	local pids=()
	for _ in 1 2 3 4 5 6; do
		get 10 >/dev/null &
		pids+=($!)
	done
	sleep 3
	"$@"
	for pid in "${pids[@]}"; do wait "$pid" || fail "a request failed during: $*"; done
}

say 'The floating IP keeps the address of the client, and names resolve to virtual IPs'
until_true prints 'from 203.0.113.1\.' get 0 5
site=$(running site | head -1)
until_true prints 'from 10.0.0' berth alloc exec "$site" busybox wget -qO- 'http://berth-lb-www/cgi-bin/a?0'
until_true prints 'from \.' berth alloc exec "$site" busybox wget -qO- 'http://site/cgi-bin/a?0'
mentions 'belongs to load_balancer' berth delete -yes floating_ip berth-lb-www || fail 'a user can delete the owned floating IP'

say 'An instance is drained before it restarts, and before it stops'
under_load berth alloc restart "$site"
until_true prints 'drained +after' berth alloc status -t '{{range .tasks}}{{range .events}}{{.type}} {{.message}}{{"\n"}}{{end}}{{end}}' "$site"
until_true prints 'site +2/2' berth get load_balancer www
under_load berth alloc stop "$site"
until_true prints 'site +2/2' berth get load_balancer www

say 'A replica finishes its requests'
under_load berth alloc stop "$(running berth-lb-www | head -1)"
until_true prints '2 of 2 ready' berth get load_balancer www

say "A replica's host dies"
host=$(for id in $(running berth-lb-www); do berth alloc status -t '{{.node_name}}{{"\n"}}' "$id"; done | grep 'h[23]' | head -1)
cloudlab poweroff "$host"
start=$SECONDS
steady() { for _ in $(seq 10); do get 0 3 || return; done; }
until_true steady
note "10 requests in a row succeeded $((SECONDS - start)) s after $host died"

say 'Deleting the load balancer releases its address'
berth delete -yes load_balancer www
until_true mentions 'not found' berth describe floating_ip berth-lb-www
say Done
