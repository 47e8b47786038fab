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

# alice COMMAND... runs berth with only a tenant's token. Her home directory has her SSH key.
alice() { HOME=$dir/alice XDG_STATE_HOME=$dir/alice BERTH_TOKEN=$alice_token BERTH_NAMESPACE=lab "$berth" "$@"; }
shown() { note "\$ berth $*" && alice "$@"; }
# in_guest VM COMMAND runs a command as root. $data is the data disk.
in_guest() {
  alice ssh -wait "${limit}s" -i "$dir/alice/.ssh/id_ed25519" -o IdentitiesOnly=yes -o BatchMode=yes -o LogLevel=error "root@$1" -- \
    "data=/dev/\$(grep -lx data /sys/block/vd*/serial | cut -d/ -f4); $2" </dev/null
}
# shellcheck disable=SC2016 # the guest expands $data
has_marker() { in_guest "$1" 'head -n 1 $data' | grep -ax "$marker"; }

start_vm() {
  [ -e "$tiny" ] || return 0
  say "a tenant creates a VM, which boots in the background"
  "$berth" namespace apply lab
  alice_token=$("$berth" token create -t '{{.secret}}' alice developer:lab)
  mkdir -p "$dir/alice/.ssh"
  ssh-keygen -q -t ed25519 -N '' -f "$dir/alice/.ssh/id_ed25519"
  shown image import tiny "$tiny"
  shown vm create db -image tiny -size tiny -memory 256MiB -disk 512MiB -disk data=16MiB
}

show_vm_copies() {
  [ -e "$tiny" ] || return 0
  say "the tenant logs in with berth ssh, and snapshots, clones and stops the VM"
  in_guest db "echo $marker | dd of=\$data conv=sync,fsync 2>/dev/null && echo \"   \$(uname -sr) wrote $marker to its data disk\""
  shown vm snapshot create db before-upgrade
  shown vm clone db db-test
  shown vm stop db
  until_true has_marker db-test
  note "the clone's data disk contains $marker"
  shown vm list
  vm_pid=$(alice alloc status -t '{{range .tasks}}{{.pid}}{{end}}' "$(alice vm status -t '{{.alloc_id}}' db-test)")
  [ "$vm_pid" -gt 1 ]
}

crash_vm() {
  [ -e "$tiny" ] || return 0
  kill -9 "$vm_pid"
  note "all servers and agents are stopped, and the clone's QEMU is killed as in a power failure"
}

db_is_stopped() { [ "$(alice vm status -t '{{.state}}' db)" = stopped ]; }

check_vm_after_crash() {
  [ -e "$tiny" ] || return 0
  until_true has_marker db-test
  until_true db_is_stopped
  note "the clone has restarted with its data, and db is still stopped"
  for vm in db db-test; do alice vm delete -yes "$vm"; done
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
