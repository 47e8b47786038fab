# shellcheck shell=dash
mkdir -p /usr
mount -t 9p -o trans=virtio,ro,cache=loose,msize=512000 usr /usr || fail 'mounting /usr'
ln -s usr/lib /lib
ln -s usr/lib64 /lib64
ln -s /usr/bin/qemu-img /bin
# Under emulation QEMU starts too slowly for the driver's probe, so record its answers first.
/usr/bin/qemu-system-x86_64 --version >/tmp/qemu-version
/usr/bin/qemu-system-x86_64 -machine help >/tmp/qemu-machines
cat >/bin/qemu-system-x86_64 <<'END'
#!/bin/sh
[ "$*" = --version ] && exec cat /tmp/qemu-version
[ "$*" = '-machine help' ] && exec cat /tmp/qemu-machines
exec /usr/bin/qemu-system-x86_64 "$@"
END
chmod +x /bin/qemu-system-x86_64
for node in 0 1; do echo 16 >/sys/devices/system/node/node$node/hugepages/hugepages-2048kB/nr_hugepages; done

pci=/sys/bus/pci/devices
fast=$(ls $pci/0000:21:00.0/net) storage=$(ls $pci/0000:41:00.0/net)
configure() {
	cat >/etc/berth.d/devices.hcl <<END
agent {
  devices {
    sriov "0000:21:00.0" {
      vfs                 = 2
      network             = "fast"
      vlan                = 42
      rate_mbit           = 200
      trust               = true
      disable_spoof_check = true
    }
    sriov "$storage" {
      vfs           = $1
      network       = "storage"
      first_address = "10.0.2.50/24"
    }
  }
}
END
}
vfs() { /usr/bin/ip link show "$1"; }
# Once its PF is up, igbvf replaces a cleared MAC address with a random one.
pristine() { vfs "$1" | grep -v 02:00:00:00:00:bb | grep -c 'ff:ff, spoof checking on, link-state auto, trust off'; }
drivers() { for vf in "$pci/$1"/virtfn*; do basename "$(readlink "$vf/driver")"; done | xargs; }

configure 1
start_agent -drivers exec,qemu
expect '0000:41:10.0 +vf .* 1 +network storage' berth node topology host
expect '^2$' pristine "$fast"
berth node inventory

# A VF, an exclusive core and hugepages in the VF's cell. Nothing in busybox maps hugepages, so
# fallocate takes them from hugetlbfs.
mkdir /huge
mount -t hugetlbfs huge /huge
cat >/bin/aligned <<'END'
#!/bin/sh
echo $(grep _allowed_list /proc/self/status)
echo links: $(ls /sys/class/net) $(cat /sys/class/net/vf0/address) cell $(cat /sys/class/net/vf0/device/numa_node) $BERTH_VF0_ADDRESS
fallocate -l 8388608 /huge/granted && ! fallocate -l 2097152 /huge/more && echo exactly 4 hugepages
while :; do ping -c 1 -I vf0 10.0.2.2 | grep 'bytes from'; sleep 2; done
END
chmod +x /bin/aligned
run <<'END'
job "aligned" {
  group "g" {
    topology {
      policy = "single"
      align  = ["cpu", "memory", "hugepages", "nic"]
    }
    network { mode = "none" }
    task "aligned" {
      driver = "exec"
      user   = "root"
      config {
        command = "/bin/aligned"
        cap_add = ["net_raw"]
        mount {
          host_path = "/huge"
          path      = "/huge"
          writable  = true
        }
      }
      resources {
        cores = 1
        hugepages "2MiB" { count = 4 }
        device "vf" {
          network = "storage"
          mac     = "02:00:00:00:00:aa"
        }
      }
    }
  }
}
END
expect '^Cpus_allowed_list: [23] Mems_allowed_list: 1$' logs aligned
expect '^links: lo vf0 02:00:00:00:00:aa cell 1 10.0.2.50/24$' logs aligned
expect '^exactly 4 hugepages' logs aligned
expect '^12$' cat /sys/devices/system/node/node1/hugepages/hugepages-2048kB/free_hugepages
expect 'bytes from 10.0.2.2' logs aligned

# A VM's VF gets the MAC address of its nic block.
truncate -s 1M /tmp/disk.raw
run <<'END'
job "vm" {
  group "g" {
    task "vm" {
      driver       = "qemu"
      kill_timeout = "1s"
      config {
        image        = "/tmp/disk.raw"
        image_format = "raw"
        nic "data" {
          mode = "vf"
          mac  = "02:00:00:00:00:bb"
        }
      }
      resources {
        memory = "128MiB"
        device "vf" { network = "fast" }
      }
    }
  }
}
END
expect '02:00:00:00:00:bb .*vlan 42.*200.*spoof checking off.*trust on' vfs "$fast"
expect ' vm .*running' berth alloc status

# A userspace driver opens its own VFIO group. The cgroup denies the VM's group, even to root.
cat >/bin/dpdk <<'END'
#!/bin/sh
own=$(basename /dev/vfio/[0-9]*)
true <>/dev/vfio/$own && echo opened own group
for group in /sys/class/vfio/[0-9]*; do
	[ ${group##*/} = $own ] && name=own || name=other
	mknod /dev/$name c $(tr : ' ' <$group/dev) && echo created $name
done
exec sleep 9999
END
chmod +x /bin/dpdk
run <<'END'
job "dpdk" {
  group "g" {
    task "dpdk" {
      driver = "exec"
      user   = "root"
      config {
        command = "/bin/dpdk"
        cap_add = ["mknod"]
      }
      resources {
        device "vf" {
          network   = "fast"
          vfio      = true
          rate_mbit = 100
        }
      }
    }
  }
}
END
expect '^opened own group' logs dpdk
expect '^created own' logs dpdk
expect '/dev/other: Operation not permitted' logs dpdk
expect 'vlan 42.*100' vfs "$fast"
expect '^vfio-pci vfio-pci$' drivers 0000:21:00.0

# After a crash, a new VF count waits for the release, and the host is restored.
crash_agent
configure 3
start_agent -drivers exec,qemu
expect 'cannot set the VF count to 3: .*in use' berth node topology host
expect '^1$' cat $pci/0000:41:00.0/sriov_numvfs
for job in aligned vm dpdk; do berth job stop -yes -detach $job || fail "stopping $job"; done
expect '^igbvf igbvf$' drivers 0000:21:00.0
expect '^2$' pristine "$fast"
expect '^igbvf igbvf igbvf$' drivers 0000:41:00.0
expect '0000:41:10.4 .*free' berth node topology host
expect '^0$' sh -c 'ls /data/devices/claims | wc -l'
