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

# dev_agent NAME N FLAG... starts a cluster in one process, whose ports start with N. It stops its tasks when it exits.
dev_agent() {
  BERTH_AGENT_DNS_DISABLED=true "$berth" agent -dev -name "$1" "${@:3}" \
    -http-addr "127.0.0.1:${2}460" -grpc-addr "127.0.0.1:${2}461" -raft-addr "127.0.0.1:${2}462" -gossip-addr "127.0.0.1:${2}463" >>"$dir/$1.log" 2>&1 &
  pids[$1]=$!
}

# The VM parts are left out where the guest image could not be built.
tiny=$PWD/.build/tiny.img
marker="kept-$RANDOM"

vm_agent() { BERTH_AUTH_MODE=permissive dev_agent vms 17 -drivers qemu -data-dir "$dir/vms"; }
# with_token TOKEN COMMAND... runs berth against that agent.
with_token() { BERTH_ADDR=127.0.0.1:17461 BERTH_CACERT='' BERTH_TOKEN=$1 "$berth" "${@:2}"; }
# alice COMMAND... runs berth with only a tenant's token. Her home directory has her SSH key.
alice() { HOME=$dir/alice XDG_STATE_HOME=$dir/alice BERTH_NAMESPACE=lab with_token "$alice_token" "$@"; }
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
  say "on berth agent -dev, a tenant creates a VM, which boots in the background"
  vm_agent
  local admin
  admin=$(output_of "$berth" token recover -data-dir "$dir/vms")
  until_true with_token "$admin" node topology vms
  with_token "$admin" namespace apply lab
  alice_token=$(with_token "$admin" token create -t '{{.secret}}' alice developer:lab)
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
}

db_is_stopped() { [ "$(alice vm status -t '{{.state}}' db)" = stopped ]; }

show_vm_crash() {
  [ -e "$tiny" ] || return 0
  say "the agent and the clone's QEMU are killed, as in a power failure"
  local qemu
  qemu=$(alice alloc status -t '{{range .tasks}}{{.pid}}{{end}}' "$(alice vm status -t '{{.alloc_id}}' db-test)")
  [ "$qemu" -gt 1 ]
  stop vms KILL
  kill -9 "$qemu"
  vm_agent
  until_true has_marker db-test
  until_true db_is_stopped
  note "the clone has restarted with its data, and db is still stopped"
  for vm in db db-test; do alice vm delete -yes "$vm"; done
  stop vms TERM
}

show_devices() {
  say "GPUs and VFs are placed by topology, on simulated hardware"
  local code=0
  # Simulated nodes cannot join a real cluster.
  local -x BERTH_ADDR=127.0.0.1:18461 BERTH_CACERT=''
  dev_agent gpu1 18 -fake-hardware a100-pcie -drivers exec
  until_true "$berth" node topology gpu1
  "$berth" job run -wait "${limit}s" examples/devices/inference.hcl
  "$berth" node topology gpu1
  say "a GPU job that does not fit gets an explanation"
  "$berth" job run -wait 1s examples/devices/training.hcl || code=$?
  [ "$code" -eq 2 ] || { note "exit code $code, want 2"; exit 1; }
  stop gpu1 TERM
}
