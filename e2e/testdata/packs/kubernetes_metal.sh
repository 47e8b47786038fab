# An emulated server behind a BMC is installed with a join script, and runs a pod of the Kubernetes pack.
# pack: kubernetes
# image: systemd dbus kmod containerd runc containernetworking-plugins iptables iproute2 curl jq busybox-static mount
# metal: amd64
# needs: kubectl kubelet-1.33.4 kubelet-1.34.3 coredns guest metallab python3 curl qemu-system-x86_64 sfdisk mke2fs
# shellcheck shell=bash source=e2e/cloudlab/kubernetes_worker.sh
. "$(dirname "$0")/../../cloudlab/kubernetes_worker.sh"

say 'Start a conductor and a machine'
add_uplink
metallab network
metallab run -memory 2048 -disk system:4096 "$LAB/m1" >"$LAB/metallab.log" 2>&1 &
berth machine ramdisk build -root "$BERTH_TEST_BOOT_PACKAGES" -o "$LAB/boot"
cat >"$LAB/conductor.hcl" <<END
agent {
  drivers = ["metal"]
  metal {
    boot_dir = "$LAB/boot"
    network "metal" {
      range  = "10.77.0.100-10.77.0.199"
      router = "10.77.0.1"
      dns    = ["10.77.0.1"]
    }
  }
}
END
berth agent -config "$LAB/conductor.hcl" -name conductor -data-dir "$LAB/conductor" -servers "$BERTH_ADDR" >"$LAB/conductor.log" 2>&1 &
until_true test -e "$LAB/m1/bmc"
until_true berth node status conductor
show berth machine enroll m1 -bmc "$(cat "$LAB/m1/bmc")" -username admin -password-file - -cipher-suite 3 -boot-mac 52:54:00:77:00:01 <<<secret

say 'Install the control plane'
serve_releases 10.77.0.1
show berth pack install kubernetes k8s -set size=1GiB -set release_url="$release" -set endpoint=10.77.0.1 -set dns_image=berth.test/coredns:1 \
	-set pause_image=berth.test/busybox:1 -set checksums="{ kubelet = \"$(sha256sum <"$(command -v "kubelet-$new")" | cut -c 1-64)\" }"
berth pack run k8s kubeconfig >"$KUBECONFIG"

say 'Install the machine with a join script'
make_guest
show berth image import worker "$LAB/worker.qcow2"
berth pack run k8s join-script >"$LAB/join.sh"
cat >"$LAB/machines.hcl" <<'END'
job "k8s-machines" {
  group "worker" {
    task "os" {
      driver = "metal"
      config {
        image = "worker"
        cloud_init { user_data = file("join.sh") }
      }
    }
  }
}
END
show berth job run "$LAB/machines.hcl"
until_true prints "^m1 +Ready .* v$new" kubectl get nodes

say 'A pod serves a request to its service, by name'
deploy_web
