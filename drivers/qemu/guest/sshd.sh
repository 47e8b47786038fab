#!/bin/sh
# Starts Dropbear. The accounts are root and the users in the cloud-init seed, and each accepts every key in the seed.
mkdir -p /run/disk /etc/dropbear /home
: >/run/seed
for d in /dev/sr* /dev/vd* /dev/sd*; do
	mount -t iso9660 -o ro "$d" /run/disk 2>/dev/null || continue
	find /run/disk -type f -iname 'user*' -exec cat {} \; >>/run/seed
	umount /run/disk
done

# account NAME ID HOME
account() {
	echo "$1:*:$2:$2::$3:/bin/sh" >>/etc/passwd
	echo "$1:x:$2:" >>/etc/group
	mkdir -p "$3/.ssh"
	grep -oE '(ssh|ecdsa)-[a-z0-9-]+ AAAA[A-Za-z0-9+/=]+' /run/seed >"$3/.ssh/authorized_keys"
	chown -R "$2:$2" "$3"
	chmod -R go-rwx "$3"
}
account root 0 /root
id=1000
for user in $(grep -oE '"name": *"[a-z_][a-z0-9_-]*"' /run/seed | cut -d'"' -f4 | sort -u | grep -vx root); do
	account "$user" $id "/home/$user"
	id=$((id + 1))
done
chmod 1777 /tmp

# The host key is kept on the boot partition, if there is one.
key=/etc/dropbear/dropbear_ed25519_host_key
for d in /dev/vda1 /dev/sda1; do mount -t vfat $d /run/disk 2>/dev/null && break; done
cp /run/disk/hostkey $key 2>/dev/null || { dropbearkey -t ed25519 -f $key >/dev/null 2>&1 && cp $key /run/disk/hostkey; }
umount /run/disk 2>/dev/null
dropbear -r $key -P /run/dropbear.pid && echo 'sshd is listening'
