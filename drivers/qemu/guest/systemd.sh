# Builds a Debian 13 host in the current directory, as root in a private mount namespace:
#   root.img, vmlinuz, initrd  boot it; a root shell listens on port 2222, for a private test network only
#   debs                       an apt repository, for what the guest installs
#   root                       the same system with that repository installed, for tests at native speed
# shellcheck shell=dash
set -eu

base='systemd systemd-sysv udev dbus apparmor linux-image-amd64 initramfs-tools zstd iproute2 iputils-ping nftables ufw curl
	ca-certificates procps jq kmod e2fsprogs'
# Installing these under emulation would take longer than the tests.
engines='containerd runc containernetworking-plugins iptables qemu-system-x86 qemu-utils ovmf swtpm ovn-central ovn-host openvswitch-switch'
others='haproxy tini catatonit bindfs xfsprogs restic fuse3 cryptsetup-bin lvm2 swtpm-tools ifupdown ifenslave ethtool busybox-static lxcfs git logrotate
	ceph-common ceph-mon ceph-mgr ceph-osd ceph-mds ceph-fuse radosgw rbd-mirror s3cmd faketime qemu-block-extra virtiofsd nfs-common
	gobgpd bird2 tayga charon-systemd strongswan-swanctl
	libcharon-extra-plugins libstrongswan-standard-plugins libstrongswan-extra-plugins'

bootstrap() {
	# shellcheck disable=SC2016 # mmdebstrap sets $1
	mmdebstrap --quiet --variant=minbase --format=directory --include="$base $engines" --skip=cleanup/apt/lists \
		--aptopt='Acquire::Check-Valid-Until "false"' --aptopt='Acquire::Check-Date "false"' --dpkgopt=force-unsafe-io \
		--dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
		--setup-hook='mkdir -p "$1/etc/initramfs-tools/conf.d" "$1/usr/share/initramfs-tools/modules.d"
			printf "MODULES=list\nCOMPRESS=zstd\nCOMPRESSLEVEL=1\n" >"$1/etc/initramfs-tools/conf.d/small"
			printf "virtio_pci\nvirtio_blk\next4\n" >"$1/usr/share/initramfs-tools/modules.d/virtio"' trixie root
}

in_root() {
	unshare -m sh -ec 'mount -t proc proc root/proc; mount --rbind /dev root/dev; exec chroot root env DEBIAN_FRONTEND=noninteractive "$@"' sh "$@"
}

# shellcheck disable=SC2086 # lists of packages
make_repository() {
	cp /etc/resolv.conf /etc/hosts root/etc
	mkdir root/debs
	in_root apt-get install -qq --download-only --no-install-recommends --reinstall -o Dir::Cache::Archives=/debs \
		$others containerd ovn-host openvswitch-switch
	mv root/debs .
	for file in debs/*.deb; do
		name=$(echo "${file#debs/}" | tr % _)
		[ "$file" = "debs/$name" ] || mv "$file" "debs/$name"
		dpkg-deb -f "debs/$name"
		printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$name" "$(stat -c %s "debs/$name")" "$(sha256sum <"debs/$name" | cut -c1-64)"
	done >debs/Packages
	rm -rf root/var/lib/apt/lists/* root/var/cache/apt/*.bin root/etc/apt/sources.list
}

make_image() {
	cp root/boot/vmlinuz-* vmlinuz
	cp root/boot/initrd.img-* initrd
	sed -i 's/^update_initramfs=.*/update_initramfs=no/' root/etc/initramfs-tools/update-initramfs.conf
	: >root/etc/resolv.conf
	: >root/etc/machine-id
	rm -f root/etc/hostname root/var/lib/dbus/machine-id root/etc/openvswitch/system-id.conf
	echo '127.0.0.1 localhost' >root/etc/hosts
	echo '/dev/vda / ext4 defaults 0 0' >root/etc/fstab
	for n in 1 2; do
		printf '[Match]\nMACAddress=02:00:00:00:0%s:00\n[Network]\nAddress=192.0.2.%s/24\nGateway=192.0.2.254\n' $n $n >root/etc/systemd/network/h$n.network
	done
	printf '[Socket]\nListenStream=2222\nAccept=yes\n[Install]\nWantedBy=sockets.target\n' >root/etc/systemd/system/sh.socket
	printf '[Service]\nExecStart=-/bin/bash\nStandardInput=socket\nEnvironment=HOME=/root NO_COLOR=1 SYSTEMD_PAGER=\nKillMode=process\n' \
		>root/etc/systemd/system/sh@.service
	in_root systemctl enable systemd-networkd.service sh.socket
	mkdir -p root/var/log/journal
	mke2fs -q -t ext4 -E lazy_itable_init=1,lazy_journal_init=1 -d root root.img 20G
}

# shellcheck disable=SC2086 # a list of packages
install_others() {
	printf '#!/bin/sh\nexit 101\n' >root/usr/sbin/policy-rc.d
	chmod +x root/usr/sbin/policy-rc.d
	echo 'deb [trusted=yes] file:/debs ./' >root/etc/apt/sources.list
	cp -al debs root
	in_root apt-get update -qq
	in_root apt-get install -qq --no-install-recommends $others
}

bootstrap
make_repository
make_image
install_others
