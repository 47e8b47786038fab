# No request through a load balancer fails during planned changes. All settings are the defaults until the agent's crash.
# Usage: cloudlab run bash balancer_no_loss.sh PROGRAM, where PROGRAM is e2e/traffic.
# shellcheck shell=bash source=e2e/cloudlab/lib.sh
. cloudlab/lib.sh
traffic=$LAB/bin/traffic address=192.0.2.100
cp "$1" "$traffic"

for name in first second; do
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj "/CN=$name" \
		-addext "subjectAltName=IP:$address" -keyout "$LAB/$name.key" -out "$LAB/$name.pem" 2>/dev/null
done
cat "$LAB"/{first,second}.pem >"$LAB/ca.pem"
put_certificate() { berth var put tls/www cert=@"$LAB/$1.pem" key=@"$LAB/$1.key"; }

# balancer PATH prints the load balancer, which redirects the path.
balancer() {
	cat <<END
load_balancer "www" {
  listener "http" {
    port = 80
    route {
      path = "$1"
      redirect { path = "/" }
    }
    route { service = "site" }
  }
  listener "https" {
    port = 443
    tls { secrets = ["tls/www"] }
    route { service = "site" }
  }
}
END
}
# site VERSION [SCALING] prints the job.
site() {
	cat <<END
job "site" {
  group "web" {
    ${2:-count = 4}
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
      env { VERSION = "$1" }
      resources {
        cpu    = "50m"
        memory = "64MiB"
      }
    }
  }
}
END
}

get() { curl -sSi --noproxy '*' -m 10 --cacert "$LAB/ca.pem" "$@"; }
holder() { for host in h1 h2 h3; do if prints " $address/" cloudlab on $host ip -o address show dev eth0 >/dev/null; then echo $host; fi; done; }
one_holder() { prints '^h[123]$' echo "$(holder | xargs)"; }
leader() { berth operator raft list -t '{{range .peers}}{{if .leader}}{{.name}}{{end}}{{end}}' | grep .; }
# nodes_of JOB prints the node of each of the job's running allocations.
nodes_of() { berth alloc status -filter "job == \"$1\" and status == \"running\"" -t '{{range .}}{{.node_name}} {{end}}' | xargs -n 1; }
runs() { [ "$(nodes_of "$1" | wc -w)" -eq "$2" ]; }
instances=4 standby=0
settle() {
	until_true runs site $((instances + standby))
	until_true runs berth-lb-www 2
	until_true prints '2 of 2 ready' berth get load_balancer www
	until_true prints "site +$instances/$instances" berth get load_balancer www
	until_true one_holder
}
# step TITLE prints the client's output so far, and starts a step.
step() {
	settle
	kill -USR1 "$load"
	sleep 2
	sed 's/^/   /' <&3
	say "$1"
}
drain() {
	show berth node drain -yes "$1"
	settle
	omits "$1" nodes_of site || fail "$1 still runs an instance"
	omits "$1" nodes_of berth-lb-www || fail "$1 still runs a replica"
	berth node drain -disable "$1"
}
start_server() {
	cloudlab start "$1" server
	until_true berth node status -addr "192.0.2.${1#h}:7461"
}
# restart_agent HOST [SECONDS] starts the agent again after a pause.
restart_agent() {
	local alloc
	cloudlab stop "$1" agent
	sleep "${2:-0}"
	cloudlab start "$1" agent
	# The agent has reconnected once it serves logs again.
	for alloc in $(berth alloc status -filter "node_name == \"$1\" and status == \"running\"" -t '{{range .}}{{.id}} {{end}}'); do
		until_true berth alloc logs "$alloc"
	done
}
start_load() {
	: >"$LAB/load.log"
	exec 3<"$LAB/load.log"
	"$traffic" load $address "$LAB/ca.pem" >>"$LAB/load.log" 2>&1 &
	load=$!
	until_true grep started "$LAB/load.log"
}

put_certificate first
{
	echo "address_pool \"default\" { ranges = [\"$address\"] }"
	balancer /old
	site v1
} | berth apply -f -
settle
until_true prints '[Vv]ersion: v1' get "https://$address/"
start_load

step 'A rollout'
site v2 | berth apply -f -
settle
for _ in 1 2 3 4; do prints '[Vv]ersion: v2' get "http://$address/" >/dev/null || fail 'v1 still serves'; done

step 'A scale-down'
instances=3
berth job scale site $instances

step 'A drain of the node without a replica'
drain "$(printf 'h%s\n' 1 2 3 | grep -vxF "$(nodes_of berth-lb-www)")"

step 'A drain of the node whose replica holds the address'
drain "$(holder)"

step 'A route change'
balancer /older | berth apply -f -
until_true prints '^HTTP/1.1 308' get "http://$address/older"

step 'A certificate renewal'
put_certificate second
until_true prints 'subject: CN ?= ?second' get -v "https://$address/"

for host in h1 h2 h3; do
	step "A restart of the agent on $host"
	restart_agent $host
done

step 'A leader change'
old=$(output_of leader)
SIGNAL=KILL cloudlab stop "$old" server
new_leader() { leader | grep -vx "$old"; }
note "from $old to $(output_of new_leader)"
start_server "$old"

step 'A scale-down under the new leader and the restarted agents'
instances=2
berth job scale site $instances

# A node is marked down unless its crashed agent returns within heartbeat_ttl, and a busy machine can take longer than the default.
step 'A restart of each server, with a longer heartbeat_ttl'
echo 'server { heartbeat_ttl = "2m" }' >"$LAB/config/heartbeat.hcl"
for host in h1 h2 h3; do
	cloudlab stop $host server
	start_server $host
done

step "A crash of the agent on the address's holder"
SIGNAL=KILL restart_agent "$(holder)" 8

step 'The autoscaler scales up, and then down to standby'
autoscaled() {
	site v2 "scaling {
      min     = 1
      max     = $1
      standby = 1
      target \"requests\" { per_instance = 1 }
    }" | berth apply -f -
	instances=$1 standby=1
	settle
}
autoscaled 4
autoscaled 2

step Result
kill "$load"
status=0
wait "$load" || status=$?
cat <&3
[ $status -eq 0 ] || fail 'requests failed'

say 'Control: the client notices when instances die without being drained'
start_load
lost() {
	berth alloc status -filter 'job == "site" and status == "running"' -t '{{range .}}{{.id}} {{end}}' |
		xargs -n 1 berth alloc signal -signal SIGKILL >/dev/null
	sleep 1
	grep -m 1 'POST .*: ' "$LAB/load.log"
}
output_of lost
kill "$load"
! wait "$load" || fail 'the client did not report its failures'
