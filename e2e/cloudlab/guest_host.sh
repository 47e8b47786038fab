# shellcheck shell=dash
# Runs an agent as PID 1 of a guest of san.sh or kvm.sh, whose root becomes the build host's, read-only. The kernel's
# command line sets LAB, NUMBER and, optionally, a directory of unpacked PACKAGES.
set -e
hostname "h$NUMBER"
ip link set lo up
ip link set eth0 up
ip address add "192.0.2.$NUMBER/24" dev eth0
ip route add default via 192.0.2.254
mount -t 9p -o trans=virtio,ro,cache=loose,msize=512000 host /mnt
mount -t 9p -o trans=virtio,msize=512000 backups "/mnt$LAB/backups"
[ -z "$PACKAGES" ] || mount -t overlay -o "lowerdir=/mnt$PACKAGES/sbin:/mnt$PACKAGES/usr/sbin:/mnt/usr/sbin" programs /mnt/usr/sbin
mount -t cgroup2 cgroup2 /sys/fs/cgroup
for dir in proc sys dev; do mount -o rbind /$dir /mnt/$dir; done
for dir in run var/log var/tmp; do mount -t tmpfs -o size=16g tmpfs /mnt/$dir; done
mkdir /mnt/run/lock
[ ! -e /mnt/usr/bin/qemu-system-aarch64 ] || mount -o bind /dev/null /mnt/usr/bin/qemu-system-aarch64 # its probe is slow
syslogd -O /mnt/var/log/syslog
PATH=$(cat "/mnt$LAB/path"):/usr/sbin
export LD_LIBRARY_PATH="$PACKAGES/usr/lib/x86_64-linux-gnu:$PACKAGES/lib/x86_64-linux-gnu" TMPDIR=/var/tmp

# pivot_root, which the exec driver needs, fails in a plain chroot.
cd /mnt
/bin/mount -o move . /
# shellcheck disable=SC2016
exec /bin/chroot . /bin/sh -c 'busybox nc -ll -p 23 -e /bin/sh &
	qemu-system-x86_64 -device help >/dev/null # the first run takes longer than a probe may
	berth agent -config "$LAB/agent.hcl" -data-dir /var/tmp/berth &
	wait'
