# A Ceph cluster is created with keys of type aes while a host is silent, and moves to aes256k.
# Usage: cloudlab run bash keys.sh, with a Ceph that has that type.
# shellcheck shell=bash source=e2e/cloudlab/ceph.sh
. cloudlab/ceph.sh
LIMIT=900 INTERVAL=3

say 'The hosts deny that they support aes256k, and create the monitor map of an upgraded cluster'
cat >"$LAB/bin/monmaptool" <<END
#!/bin/sh
case "\$*" in
*--fsid*) set -- --auth-allowed-ciphers=aes,aes256k --auth-preferred-cipher=aes --auth-service-cipher=aes "\$@" ;;
*--auth-*) exit 1 ;;
esac
exec $(original monmaptool) "\$@"
END
chmod +x "$LAB/bin/monmaptool"
for host in h1 h2 h3; do add_disk $host a; done

say 'A silent host does not delay the creation'
cloudlab stop h3 agent
berth apply -detach -f "$examples/hosts.hcl" -var 'disks={h1=["a"],h2=["a"],h3=["a"]}' -var osd_memory=896MiB
until_true prints true storage created
cloudlab start h3 agent
until_true disks_up 3
until_true prints '^3$' storage copies
until_true prints AUTH_INSECURE_SERVICE_KEY_TYPE berth storage status
head -c 1M /dev/urandom >"$LAB/witness"
admin h1 rados -p rbd put witness "$LAB/witness"
volumes_key=$(admin h1 ceph auth get-key client.berth)

say 'Once every host supports aes256k, Berth replaces the keys'
rm "$LAB/bin/monmaptool"
for host in h1 h2 h3; do
	cloudlab stop $host agent
	cloudlab start $host agent
done
# new_admin_key HOST succeeds if the host has the last key that changes. The encoding of such a key starts with its type.
new_admin_key() { grep -q 'key = Ag' "$LAB/$1/agent/ceph/admin.keyring"; }
for host in h1 h2 h3; do until_true new_admin_key $host; done
until_true omits 'AUTH_INSECURE_SERVICE_(KEY_TYPE|TICKETS)' berth storage status
until_true disks_up 3
show berth storage status
! grep -r 'key = AQ' "$LAB"/h?/agent/ceph/{mon,mgr,osd} --include keyring || fail 'a daemon has kept its old key'

say 'The key for volumes still works, also after a reboot'
cloudlab shutdown h2
cloudlab poweron h2
until_true disks_up 3
admin h2 rados --id berth --key "$volumes_key" -p rbd get witness - | cmp - "$LAB/witness" || fail 'the data has changed'
