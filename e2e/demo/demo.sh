#!/usr/bin/env bash
# Runs 3 servers and 3 agents on loopback with the example jobs and a container. It rolls out a good
# and a bad version, kills a task, an agent and the leader, and restarts the whole cluster. On -dev agents,
# a tenant runs VMs, and GPU jobs are placed on simulated hardware. It cleans up on exit. `make demo` builds its inputs.
set -euo pipefail

cd "$(dirname "$0")/../.."
if [ "$(id -u)" -ne 0 ]; then
  echo 'Running tasks needs root; continuing with sudo.'
  exec sudo --preserve-env=BERTH_BINARY -- "$PWD/e2e/demo/demo.sh"
fi
berth=${BERTH_BINARY:-$PWD/.build/berth}
dir=$(mktemp -d /tmp/berth-demo.XXXXXX)
servers=127.0.0.1:10461,127.0.0.1:20461,127.0.0.1:30461
export BERTH_ADDR=$servers BERTH_AGENT_ADDRESS=127.0.0.1 NO_COLOR=1 BERTH_SETTLE=1s
export BERTH_AGENT_QEMU_ALLOW_EMULATION=true # the demo also runs VMs, slowly, on a host without KVM
export BERTH_LOGIN_FILE=$dir/login.json BERTH_CACERT=$dir/s1.d/cluster-ca.pem BERTH_TOKEN=
declare -A pids # daemon PIDs by name
began=$SECONDS
# The limit of every wait, in seconds. Steps wait for conditions, so a generous limit costs no time,
# and the demo also passes on a busy host.
limit=600

bold='' plain=''
[ -t 1 ] && bold=$'\033[1m' plain=$'\033[0m'
say() { printf '\n%s== %s%s  (%d s)\n' "$bold" "$*" "$plain" $((SECONDS - began)); }
note() { printf '   %s\n' "$*"; }

# stop NAME SIGNAL signals a daemon of this demo and waits for it to exit.
stop() {
  local pid=${pids[$1]:-}
  [ -n "$pid" ] || return 0
  kill "-$2" "$pid" 2>/dev/null || true
  wait "$pid" 2>/dev/null || true
  unset "pids[$1]"
}

cleanup() {
  local code=$?
  trap - EXIT INT TERM
  BERTH_ADDR=$servers BERTH_CACERT=$dir/s1.d/cluster-ca.pem
  if [ "$code" -ne 0 ]; then
    printf '\nThe demo failed. The last lines of the logs:\n'
    tail -n 15 "$dir"/*.log 2>/dev/null || true
  fi
  for job in shop web primes watch-load hello; do "$berth" job stop -purge -yes -detach "$job" >/dev/null 2>&1 || true; done
  stop vms TERM
  for _ in $(seq 300); do # wait for the agents to stop their tasks
    [ "$(shims)" -eq 0 ] && break
    sleep 0.2
  done
  for name in "${!pids[@]}"; do kill "${pids[$name]}" 2>/dev/null || true; done
  for name in "${!pids[@]}"; do wait "${pids[$name]}" 2>/dev/null || true; done
  if [ "$(shims)" -ne 0 ]; then
    printf 'tasks of this demo are still running: %s\n' "$(pgrep -f "$dir" | tr '\n' ' ')"
    code=1
  fi
  rm -rf "$dir"
  exit "$code"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

# shims counts this demo's task supervisors and VMs, identified by their working directory.
shims() {
  local n=0 pid
  for pid in $(pgrep -f '^berth-shim|containerd-shim|^[^ ]*qemu-system' || true); do
    case $(readlink "/proc/$pid/cwd" || true) in "$dir"/*) n=$((n + 1)) ;; esac
  done
  echo "$n"
}

enroll_server() { # enroll_server N init|join [ARG...]: its ports start with N, and are below the ephemeral range
  local n=$1
  "$berth" cluster "$2" -name "s$n" -config-dir "$dir/s$n.d" -data-dir "$dir/s$n" -bind 127.0.0.1 \
    -http-addr "127.0.0.1:${n}0460" -grpc-addr "127.0.0.1:${n}0461" -raft-addr "127.0.0.1:${n}0462" -gossip-addr "127.0.0.1:${n}0463" "${@:3}"
}

server() { # server N
  local n=$1
  "$berth" server -config "$dir/s$n.d" >>"$dir/s$n.log" 2>&1 &
  pids[s$n]=$!
}

agent() { # agent N: its ports also start with N
  local n=$1
  printf 'agent {\n  min_port = %s1000\n  max_port = %s1999\n  dns {\n    address = "127.0.0.1:%s0464"\n  }\n  container {\n    private = true\n    image_dirs = ["%s"]\n  }\n}\n' "$n" "$n" "$n" "$PWD/.build" >"$dir/a$n.hcl"
  "$berth" agent -config "$dir/n$n.d" -config "$dir/a$n.hcl" >>"$dir/n$n.log" 2>&1 &
  pids[n$n]=$!
}

# output_of COMMAND...: waits until the command succeeds, and prints the output of that run.
output_of() {
  local deadline=$((SECONDS + limit)) out
  until out=$("$@" 2>"$dir/last-error.log"); do
    [ "$SECONDS" -lt "$deadline" ] || { note "timed out waiting for: $*" >&2; return 1; }
    sleep 0.2
  done
  printf '%s\n' "$out"
}
until_true() { output_of "$@" >/dev/null; }

leader() { "$berth" server list -t '{{range .}}{{if .leader}}{{.name}}{{end}}{{end}}' | grep -x 's[123]'; }
ready_nodes() { "$berth" node status -t '{{range .}}{{if eq .status "ready"}}{{.name}} {{end}}{{end}}'; }
nodes_ready() { [ "$(ready_nodes | wc -w)" -eq 3 ]; }

# web FIELD...: prints fields of each running instance of the web service.
web() { "$berth" alloc status -filter 'job == "web" and status == "running" and desired == "run"' -t "{{range .}}$1{{\"\\n\"}}{{end}}"; }
web_urls() { web '{{range .assignment.ports}}http://{{.address}}:{{.port}}/{{end}}'; }
web_runs() { [ "$(web_urls | grep -c http)" -eq 3 ]; }
web_answers() { web_runs && for url in $(web_urls); do curl -fsS --max-time 30 "$url" || return 1; done; }
# web_pids prints the processes of the 3 instances. On a busy host a node may miss heartbeats, so it
# fails while an instance has a temporary replacement.
web_pids() {
  [ "$("$berth" alloc status -filter 'job == "web" and desired == "run"' -t '{{range .}}{{.status}} {{end}}' | xargs)" = 'running running running' ] &&
    web '{{range .tasks}}{{.pid}}{{end}}' | sort | xargs | grep -Ex '[0-9]+ [0-9]+ [0-9]+'
}

# shop FLAG...: runs a version of the service of examples/rollout.hcl.
shop() { "$berth" job run -wait "${limit}s" -var hello="$PWD/.build/hello" "$@" examples/rollout.hcl; }
# ask_shop queries each ready instance and counts the responses by version.
ask_shop() {
  local at
  for at in $("$berth" service status -ready -t '{{range .instances}}{{.address}}:{{.port}} {{end}}' shop); do
    curl -fsS --max-time 30 "http://$at/" || return 1
  done | awk '{ print $NF }' | sort | uniq -c | awk '{ printf "%s%d of %s", sep, $1, $2; sep = ", " } END { print "" }'
}
shop_is() { ask_shop | grep -x "$1"; }
# rollout prints the ID of the latest deployment.
rollout() { "$berth" job status -t '{{.deployment.id}}' shop; }
canary_waits() { "$berth" deployment status "$(rollout)" | grep -q 'Promote now'; }

say "3 servers and 3 agents form a secured cluster on loopback"
enroll_server 1 init
# The saved login covers only s1, which the demo may kill.
BERTH_TOKEN=$(grep -o 'berth_[0-9a-f_]*' "$BERTH_LOGIN_FILE")
server 1
until_true leader
server_token=$(output_of "$berth" cluster token create -role server -t '{{.secret}}')
agent_token=$("$berth" cluster token create -t '{{.secret}}')
echo
for n in 2 3; do
  enroll_server $n join -wait "${limit}s" "$server_token" | sed -n 1p
  server $n
done
for n in 1 2 3; do
  "$berth" cluster join -wait "${limit}s" -name "n$n" -config-dir "$dir/n$n.d" -data-dir "$dir/n$n" "$agent_token" | sed -n 1p
  agent $n
done
three_voters() { [ "$("$berth" operator raft list -t '{{range .peers}}{{if .voter}}x{{end}}{{end}}')" = xxx ]; }
until_true three_voters
until_true nodes_ready
"$berth" server list
"$berth" node status
note "while the demo runs, the web console is at https://127.0.0.1:10460/ui/ (the token is in $BERTH_LOGIN_FILE)"
note "a request without a token is refused:"
if BERTH_TOKEN='' "$berth" job status; then exit 1; fi

# shellcheck source=e2e/demo/workloads.sh
. e2e/demo/workloads.sh
start_vm
show_container

say "a web service with 3 instances on different nodes"
"$berth" job run -wait "${limit}s" -var hello="$PWD/.build/hello" examples/web.hcl
output_of web_answers | sed 's/^/   /'

say "a batch job and a system job"
"$berth" job run -wait "${limit}s" examples/batch.hcl
"$berth" job run -wait "${limit}s" examples/system.hcl
"$berth" job status
batch=$("$berth" alloc status -filter 'job == "primes"' -t '{{(index . 0).id}}')
note "the last lines of the batch job's output:"
output_of "$berth" alloc logs -n 2 "$batch" | sed 's/^/   /'

say "one file declares a namespace, its limits, a secret, a volume and a job; applying it again changes nothing"
"$berth" apply -wait "${limit}s" -var node=n1 -f examples/apply/shop.hcl
"$berth" apply -wait "${limit}s" -var node=n1 -f examples/apply/shop.hcl | grep -x 'No changes.'
until_true "$berth" delete -yes -f examples/apply/shop.hcl

say "a new version: a canary first, then the others"
shop -var patience=5m
shop -detach -var version=v2 -var patience=5m
until_true canary_waits
serving=$(output_of shop_is '3 of v1')
note "the canary is healthy and gets no traffic until it is promoted: $serving"
"$berth" deployment promote "$(rollout)" >/dev/null
"$berth" deployment status -monitor "$(rollout)"
serving=$(output_of shop_is '3 of v2')
note "serving: $serving"

say "a broken version is reverted automatically"
code=0
shop -var version=v3 -var broken=true -var patience=10s || code=$?
[ "$code" -eq 1 ] || { note "exit code $code, want 1"; exit 1; }
reverted() { "$berth" deployment status -monitor "$(rollout)"; } # fails until the revert has begun
until_true reverted
"$berth" deployment list -job shop
serving=$(output_of shop_is '3 of v2')
note "the broken version gets no traffic: $serving"
"$berth" job stop -purge -yes shop

show_vm_copies
show_vm_crash

say "a task is killed: it restarts in place"
until_true web_pids
read -r id pid <<<"$(web '{{.id}} {{range .tasks}}{{.pid}}{{end}}')"
kill -9 "$pid"
restarted() { "$berth" alloc status -t '{{range .tasks}}{{if and (eq .phase "started") .restarts}}yes{{end}}{{end}}' "$id" | grep -q yes; }
until_true restarted
until_true web_answers
note "process $pid was killed; allocation ${id%%-*} is running again, and all 3 instances respond"

say "an agent is killed: its tasks keep running and are recovered"
before=$(output_of web_pids)
urls=$(web_urls)
stop n1 KILL
for url in $urls; do until_true curl -fsS --max-time 30 "$url"; done
note "the agent of n1 is dead; all 3 instances still respond"
agent 1
until_true nodes_ready
until_true web_answers
after=$(output_of web_pids)
[ "$before" = "$after" ] || { note "processes changed: $before -> $after"; exit 1; }
for pid in $after; do kill -0 "$pid"; done
note "the agent is back, with the same task processes: $after"

say "the leader is killed: another one takes over"
old=$(output_of leader)
stop "$old" KILL
killed=$SECONDS
new_leader() { leader | grep -vx "$old"; }
new=$(output_of new_leader)
note "the leader changed from $old to $new"
output_of "$berth" job scale web 4
four_run() { [ "$(web_urls | grep -c http)" -eq 4 ]; }
until_true four_run
note "the web service was scaled to 4 meanwhile, $((SECONDS - killed)) s after the kill"
server "${old#s}"
members_alive() { [ "$("$berth" server list -t '{{range .}}{{if eq .state "alive"}}x{{end}}{{end}}')" = xxx ]; }
until_true members_alive
note "$old is back"

say "the whole cluster is restarted"
for name in n1 n2 n3 s1 s2 s3; do stop "$name" TERM; done
for n in 1 2 3; do server $n; agent $n; done
until_true leader
until_true nodes_ready
until_true four_run
"$berth" job status web

show_devices

# shellcheck source=e2e/demo/training.sh
. e2e/demo/training.sh
show_training

say "stopping everything and cleaning up"
