# shellcheck shell=dash
# Runs as PID 1 of a guest, on its root disk. It runs the commands that it receives on port 7000.
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs run /run
mkdir -p /etc/acpi/PWRF
printf '#!/bin/sh\npoweroff -f\n' >/etc/acpi/PWRF/00000080
chmod +x /etc/acpi/PWRF/00000080
acpid -l /dev/null -p /run/acpid.pid
printf 'root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n' >/etc/passwd
printf 'root:x:0:\nnogroup:x:65534:\n' >/etc/group

number=$(cut -c 17 /sys/class/net/eth0/address)
ip link set lo up
ip link set eth0 up
ip address add "10.77.0.5$number/24" dev eth0
sync

while :; do nc -l -p 7000 -e /bin/sh; done &
echo -1000 >/proc/self/oom_score_adj
while :; do
	/usr/bin/berthd agent -name "m$number-os" -data-dir /data -drivers exec -config /agent.hcl -config /guest.hcl
	sleep 1
done
