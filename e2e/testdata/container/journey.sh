#!/usr/bin/env bash
# A tenant of a new project runs containers in user namespaces. A lab's host covers a file in /proc, as
# LXC does, which stops such containers in https://github.com/nestybox/sysbox/issues/66 (for /sys).
# shellcheck source=e2e/cloudlab/lib.sh
. "$(dirname "$0")/../../cloudlab/lib.sh"
here=$(dirname "$0")

say 'The operator creates a project that requires user namespaces'
mkdir "$LAB/backups"
berth var put backups password=secret
berth apply -f "$here/operator.hcl" -var lab="$LAB"
berth project create shop -owner alice
BERTH_TOKEN=$(berth project service-account create -n shop ci)
export BERTH_TOKEN

say 'Two containers share a user namespace and a PID namespace'
berth image import busybox:1 "$1"
berth volume create -size 32MiB data
berth job run "$here/app.hcl"
prints ' 65536$' berth exec -task app app cat /proc/self/uid_map
prints 'sleep 1001' berth exec -task app app ps
mentions 'ID 70000 does not exist' berth job plan -var user=70000 "$here/app.hcl"

say 'A restored backup has the same owners'
berth exec -task app app sh -c 'touch /data/file; chown 70:71 /data/file'
berth backup create volume/data
berth backup restore -to restored volume/data
berth job run -var volume=restored "$here/app.hcl"
prints '^70:71$' berth exec -task app app stat -c %u:%g /data/file

say 'A container that exceeds its disk while it stops loses its kill_timeout'
alloc=$(berth alloc status -filter 'status == "running"' -t '{{range .}}{{.id}}{{end}}')
berth exec -task app app touch /fill
berth job stop -yes -detach app
until_true prints '^complete$' berth alloc status -t '{{.status}}' "$alloc"
prints 'disk exceeded' berth alloc status "$alloc"
