# shellcheck shell=bash
# Sourced by write_disks.sh and check_disks.sh after lab.sh.
echo 'agent {
  storage = { fast = "/srv/fast" }
  qemu { image_dirs = ["/srv/images"] }
}' >agent.hcl

# run_files JOB [FLAG...] and run_vm JOB [FLAG...] submit the jobs. The VM "shared" has its disks on the storage "fast".
run_files() { berth job run -wait 120s -var "name=$1" "${@:2}" sticky_files.hcl; }
run_vm() { berth job run -wait 120s -var "name=$1" -var "storage=$([ "$1" != shared ] || echo fast)" "${@:2}" sticky_vm.hcl; }
