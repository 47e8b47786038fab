# Builds the disk of a Kubernetes worker. The lab has no cloud image, so the guest is a tiny Linux that starts
# systemd from the image of Debian packages in the script's header. A unit stands in for cloud-init: it runs
# the user data, and then reports that a VM is ready.
# shellcheck shell=bash source=e2e/cloudlab/kubernetes.sh
. "$(dirname "${BASH_SOURCE[0]}")/kubernetes.sh"
packages=$(sed -n 's/^# image: //p' "$0")
root=$LAB/root

# container_image NAME PROGRAM ENTRYPOINT writes an archive that the guest imports.
container_image() (
	cd "$(mktemp -d "$LAB/image.XXXXXX")"
	tar -chf layer.tar -C "$(dirname "$2")" "$(basename "$2")"
	printf '{"architecture":"amd64","os":"linux","config":{"Entrypoint":%s},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
		"$3" "$(sha256sum layer.tar | cut -c 1-64)" >config.json
	echo "[{\"Config\":\"config.json\",\"RepoTags\":[\"berth.test/$1:1\"],\"Layers\":[\"layer.tar\"]}]" >manifest.json
	tar -cf "$root/images/$1.tar" manifest.json config.json layer.tar
)

# container_images BUSYBOX writes the images of pods to $root/images.
container_images() {
	mkdir -p "$root/images"
	container_image busybox "$1" '["/busybox","sleep","1000000"]'
	container_image coredns "$(command -v coredns)" '["/coredns"]'
}

write_guest_files() {
	cat >"$root/boot.sh" <<-'END'
		#!/bin/sh
		echo 0 >/proc/sys/kernel/randomize_va_space # QEMU would translate each process's libraries again
		ip link set lo up && ip link set eth0 up
		busybox udhcpc -q -O mtu -i eth0 -s /dhcp.sh
		for device in /dev/sr* /dev/vd*; do mount -t iso9660 -o ro "$device" /mnt 2>/dev/null && break; done
		meta=/mnt/meta-data data=/mnt/user-data
		[ ! -d /mnt/openstack ] || meta=/mnt/openstack/latest/meta_data.json data=/mnt/openstack/latest/user_data
		hostname "$(sed -n 's/.*hostname"*: *"*\([^",]*\).*/\1/p' $meta)"
		sed -n '/^#!\/bin\/sh/,/^--berth-/{/^--berth-/q;p}' $data >/user-data
		exec /lib/systemd/systemd --unit=user-data.service --show-status=no
	END
	cat >"$root/dhcp.sh" <<-'END'
		#!/bin/sh
		[ "$1" = bound ] || exit 0
		ip link set eth0 mtu "${mtu:-1500}"
		ip address add "$ip/$mask" dev eth0 && ip route add default via "$router"
		echo "nameserver $dns" >/etc/resolv.conf
	END
	cat >"$root/user-data.sh" <<-'END'
		journalctl -f -o cat -u kubelet -u kube-proxy -u pod-network -u berth-csi --grep '^[^IW](?!.*from lister)' &
		mkdir -p /etc/acpi/PWRF && printf '#!/bin/sh\nbusybox poweroff -f\n' | install /dev/stdin /etc/acpi/PWRF/00000080
		busybox acpid # without udev, systemd does not see the power button
		sh /user-data &
		until [ -e /etc/kubernetes/kubelet.conf ]; do sleep 5; done
		for image in /images/*; do until ctr -n k8s.io images import --no-unpack "$image"; do sleep 5; done; done
		wait $! && word=ready || word=failed
		port=$(grep -slx berth.ready /sys/class/virtio-ports/*/name) && echo $word >"/dev/$(basename "$(dirname "$port")")"
		wait
	END
	printf '[Unit]\nWants=dbus.service\nAfter=dbus.service\n[Service]\nExecStart=/bin/sh /user-data.sh\nStandardOutput=tty\n' \
		>"$root/etc/systemd/system/user-data.service"
	echo DefaultEnvironment=GOGC=300 >>"$root/etc/systemd/system.conf" # garbage collection is slow in emulation
	chmod +x "$root"/*.sh
}

# make_guest writes $LAB/worker.qcow2.
make_guest() {
	# shellcheck disable=SC2016 # expanded in the guest
	guest "$LAB/worker.img" 'until mount -t ext4 /dev/[sv]da2 /mnt; do sleep 1; done' \
		'for d in dev proc sys; do mount --move /$d /mnt/$d; done' 'exec switch_root /mnt /usr/bin/env PATH=/usr/sbin:/usr/bin /boot.sh'
	cp -a "$(image_dir "$packages")" "$root"
	mkdir -p "$root"/{mnt,sys,etc/systemd/system}
	cp -a "${XDG_CACHE_HOME:-$HOME/.cache}/berth-guests/amd64-packages/lib/modules" "$root/usr/lib"
	chroot "$root" /usr/sbin/depmod "$(ls "$root/usr/lib/modules")"
	for name in iptables ip6tables; do for suffix in '' -save -restore; do ln -sf xtables-nft-multi "$root/usr/sbin/$name$suffix"; done; done
	echo 'messagebus:x:100:65534::/:/bin/false' >>"$root/etc/passwd"
	echo '127.0.0.1 localhost' >"$root/etc/hosts"
	ln -s /dev/null "$root/etc/systemd/system/systemd-firstboot.service"
	container_images "$root/usr/bin/busybox"
	write_guest_files
	truncate -s 3G "$LAB/worker.img"
	echo 'start=48MiB' | sfdisk -q --append "$LAB/worker.img"
	mke2fs -q -F -t ext4 -O ^has_journal -E offset=$((48 << 20)),nodiscard -d "$root" "$LAB/worker.img" 2900M
	qemu-img convert -O qcow2 "$LAB/worker.img" "$LAB/worker.qcow2" # the agent reads the whole file
	rm -r "$root" "$LAB/worker.img"
}

# add_uplink adds an address for the API server, because pods cannot use loopback. The link has no other end.
add_uplink() {
	ip link add uplink up type bridge
	ip address add 192.0.2.1/24 dev uplink
	ip route add default via 192.0.2.254
}

# deploy_web waits until a pod reaches its own service by name.
deploy_web() {
	kubectl create deployment web --image berth.test/busybox:1 --port 8080 -- \
		/busybox sh -c 'echo started && echo hello >/index.html && exec /busybox httpd -f -p 8080 -h /'
	kubectl expose deployment web
	until_true prints '^started$' kubectl logs deployment/web
	until_true prints '^hello$' fetch_from deployment/web
}
fetch_from() { kubectl exec "$1" -- /busybox wget -qO - http://web.default.svc.cluster.local:8080; }
