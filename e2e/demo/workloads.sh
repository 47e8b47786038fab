# The container, VM and device parts of demo.sh, which sources this file.
# shellcheck shell=bash disable=SC2154,SC2034 # berth, dir, limit and pids belong to demo.sh

# running JOB TEMPLATE prints fields of the job's running allocations, and fails if there are none.
running() { "$berth" alloc status -filter "job == \"$1\" and status == \"running\" and desired == \"run\"" -t "{{range .}}$2{{end}}" | grep .; }

show_container() {
  say "a container runs from an image built on this host"
  "$berth" job run -wait "${limit}s" -var image="oci-archive:$PWD/.build/hello.tar" e2e/demo/hello.hcl
  local url
  url=$(output_of running hello '{{range .assignment.ports}}http://{{.address}}:{{.port}}/{{end}}')
  output_of curl -fsS --max-time 30 "$url" | sed 's/^/   /'
  "$berth" job stop -purge -yes hello
}

# The VM parts are left out where the guest image could not be built.
tiny=$PWD/.build/tiny.img
marker="kept-$RANDOM"
run_vm() { "$berth" job run -wait "${limit}s" -var image="$tiny" -var ssh_key="$(cat "$dir/key.pub")" "$@" examples/vm.hcl; }

# guest_prints COMMAND TEXT types a command on the VM's console and looks for TEXT in the output.
guest_prints() {
  local id
  id=$(running vm '{{.id}}') || return 1
  # Typing before the greeting would interrupt the boot loader.
  "$berth" alloc logs -all "$id" | grep -a 'Hello from a Berth guest' >/dev/null &&
    printf '%s\n' "$1" | "$berth" alloc console -linger 2s "$id" | grep -a "$2" >/dev/null
}

# check_marker EVENT reads the marker back. The nonce keeps console scrollback from matching.
check_marker() {
  local nonce=$RANDOM
  until_true guest_prints "echo $nonce \$(head -n 1 /dev/vdb)" "$nonce $marker"
  note "after $1, the VM's data disk still contains $marker"
}

start_vm() {
  [ -e "$tiny" ] || return 0
  say "a VM boots in the background"
  ssh-keygen -q -t ed25519 -N '' -f "$dir/key"
  run_vm -detach
}

show_vm_updates() {
  [ -e "$tiny" ] || return 0
  say "ssh reaches the VM through the API"
  XDG_STATE_HOME=$dir "$berth" ssh -wait "${limit}s" -i "$dir/key" -o IdentitiesOnly=yes -o BatchMode=yes vm -- 'echo "   $(id -un) on $(uname -sr)"' </dev/null
  say "the VM keeps its data through an update and a stop"
  until_true guest_prints "echo $marker | dd of=/dev/vdb conv=sync,fsync" '1+0 records out'
  note "the guest wrote $marker to its data disk"
  run_vm -var memory=384MiB
  check_marker "the update"
  "$berth" job stop vm
  run_vm -var memory=384MiB
  check_marker "stop and run"
  vm_pid=$(output_of running vm '{{range .tasks}}{{.pid}}{{end}}')
}

crash_vm() {
  [ -e "$tiny" ] || return 0
  kill -9 "$vm_pid"
  note "all servers and agents are stopped, and QEMU is killed as in a power failure"
}

check_vm_after_crash() {
  [ -e "$tiny" ] || return 0
  check_marker "the cluster restart"
  "$berth" job stop -purge -yes vm
}

show_devices() {
  say "GPUs and VFs are placed by topology, on simulated hardware"
  local code=0
  # Simulated nodes cannot join a real cluster. A -dev agent stops its tasks when it exits.
  local -x BERTH_ADDR=127.0.0.1:18461 BERTH_CACERT=''
  BERTH_AGENT_DNS_DISABLED=true "$berth" agent -dev -name gpu1 -fake-hardware a100-pcie -drivers exec \
    -http-addr 127.0.0.1:18460 -grpc-addr "$BERTH_ADDR" -raft-addr 127.0.0.1:18462 -gossip-addr 127.0.0.1:18463 >"$dir/gpu1.log" 2>&1 &
  pids["gpu1"]=$!
  until_true "$berth" node topology gpu1
  "$berth" job run -wait "${limit}s" examples/devices/inference.hcl
  "$berth" node topology gpu1
  say "a GPU job that does not fit gets an explanation"
  "$berth" job run -wait 1s examples/devices/training.hcl || code=$?
  [ "$code" -eq 2 ] || { note "exit code $code, want 2"; exit 1; }
  stop gpu1 TERM
}
