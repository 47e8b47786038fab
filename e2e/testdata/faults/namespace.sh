# shellcheck shell=dash
# Runs as PID 1 of a host in its own PID, mount and network namespaces: namespace.sh NAME ADDRESS
# The host's kernel log is the file /run/root/dev/kmsg. Exiting powers the host off.
set -e
mount --make-rprivate /
mount -t proc proc /proc
mount -t tmpfs run /run
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mkdir -p /run/root/dev /run/root/sys
: >/run/root/dev/kmsg
ln -s /proc /run/root/proc
ln -s "$PWD/$1" /run/data
mount -t sysfs sys /run/root/sys

until ip link set eth0 up 2>/dev/null; do sleep 0.1; done
ip -batch - <<END
link set lo up
address add $2/24 dev eth0
link add data0 up type veth peer name switch0
link set switch0 up
END

drivers='exec'
if [ "$1" = h2 ]; then
	drivers=exec,container
	while :; do
		containerd --config containerd.toml --root /run/containerd-root --state /run/containerd --address /run/containerd/containerd.sock &
		echo $! >/run/containerd.pid
		wait $! || true
	done &
fi
mkfifo /run/power
berth agent -name "$1" -data-dir "$PWD/$1" -drivers $drivers -config agent.hcl -config namespace.hcl &
read -r _ </run/power
