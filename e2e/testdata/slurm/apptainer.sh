#!/bin/bash
# apptainer.sh BERTH PREFIX EXAMPLE: the body of TestSlurmApptainer. Apptainer is installed in PREFIX.
# shellcheck source=e2e/testdata/slurm/lab.sh
# shellcheck disable=SC2016 # the containers expand the variables
. "$(dirname "$0")/lab.sh"
cp -r "$2" "$HOME/apptainer"
cp "$3" example.sbatch
chmod -R a+rX "$HOME"
export PATH=$lab/berth:$HOME/apptainer/bin:/usr/bin:/bin:/usr/sbin
BERTH_SERVER_HEARTBEAT_TTL=5m start_berth -name dev -drivers exec,container

mkdir -p "$lab"/root/{bin,etc}
cp "$(command -v busybox)" "$lab/root/bin"
for program in sh cat id grep; do ln -s busybox "$lab/root/bin/$program"; done
echo busybox >"$lab/root/etc/image"
touch "$lab"/root/etc/{passwd,group}
apptainer --silent build busybox.sif "$lab/root"
ready "$lab/berth" 1

# expect PATTERN ARGUMENT... runs apptainer exec in a job, and checks the job's output.
expect() {
	as timeout 5m sbatch --wait -o out example.sbatch "${@:2}" || true
	cat out
	grep -q "$1" out
}
expect 'user namespace' busybox.sif cat /etc/image
echo 'limits "default" { nested_containers = true }' >"$lab/grant.hcl"
berth apply -f "$lab/grant.hcl"
expect '^busybox 1 fuse' busybox.sif sh -c 'echo $(cat /etc/image) $(id -u) $(grep -o -m 1 fuse.squashfuse /proc/mounts); echo kept >result'
grep -x kept result
expect '^process [0-9]\{1,2\}$' --containall busybox.sif sh -c 'cat /proc/$$/comm && echo process $$'
expect '^written$' --writable-tmpfs busybox.sif sh -c 'echo written >/new && cat /new'

# The container driver runs the same file.
as timeout 5m sbatch --wait -o out --container-image=busybox.sif --wrap 'cat /etc/image'
grep -x busybox out
