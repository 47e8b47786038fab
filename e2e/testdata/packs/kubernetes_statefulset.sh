# A StatefulSet keeps its data when its worker is replaced, and an outside client reaches its LoadBalancer service.
# hosts: 2
# pack: kubernetes
# image: systemd dbus kmod containerd runc containernetworking-plugins iptables iproute2 curl jq busybox-static mount e2fsprogs util-linux
# needs: berth-kubernetes kubectl kubelet-1.33.4 kubelet-1.34.3 coredns guest python3 curl qemu-system-x86_64 sfdisk mke2fs haproxy
# shellcheck shell=bash source=e2e/cloudlab/kubernetes_worker.sh
. "$(dirname "$0")/../../cloudlab/kubernetes_worker.sh"
# shellcheck source=e2e/cloudlab/kubernetes_cloud.sh
. "$(dirname "$0")/../../cloudlab/kubernetes_cloud.sh"
disk_gib=3 INTERVAL=10 LIMIT=1800
node_of() { kubectl get pod "$1" -o 'jsonpath={.spec.nodeName}'; }
fetch() { cloudlab on outside curl -fsS --max-time 20 "http://$address/record"; }

say 'Enlarge the code cache of emulated VMs, which is too small for a kubelet'
cat >"$LAB/bin/qemu" <<END
#!/bin/bash
exec -a qemu-system-x86_64 $(command -v qemu-system-x86_64) "\${@/tb-size=32/tb-size=256}"
END
install "$LAB/bin/qemu" "$LAB/bin/qemu-system-x86_64"
for host in $lab_hosts; do cloudlab stop "$host" agent && cloudlab start "$host" agent; done

say 'Install a cluster with a worker in a project'
enter_cloud 3GiB
make_guest
berth image import worker "$LAB/worker.qcow2"
store_token "$LAB/k8s.token"
show tenant pack install "$pack" k8s "${cloud_values[@]}" -set release_url="$release" -set "$(pools 1)" \
	-set pause_image=berth.test/busybox:1 -set dns_image=berth.test/coredns:1
connect

say 'A StatefulSet serves its volume to an outside client'
sed 's|image: .*|image: berth.test/busybox:1|; s|\[busybox|[/busybox|' "$examples/../kubernetes/statefulset.yaml" | kubectl apply -f -
until_true prints '^store-0 +1/1' kubectl get pods
until_true kubectl exec store-0 -- /busybox sh -c 'echo through-the-replacement >/data/record'
address=$(output_of service_address store)
until_true prints '^through-the-replacement$' fetch

say 'Its worker is replaced by one on the other host'
before=$(node_of store-0)
host=$(vm_field "$before" '{{.host}}')
kubectl create poddisruptionbudget store --selector app=store --min-available 1
show tenant pack run k8s replace node="$before" &
replacement=$!
note 'While a disruption budget delays the drain, a pod on the new worker receives full-sized packets from the old one'
until_true prints SchedulingDisabled kubectl get node "$before"
kubectl run client --image berth.test/busybox:1 --command -- /busybox sleep 9999
until_true kubectl exec store-0 -- /busybox sh -c '/busybox seq 20000 >/data/long'
until_true prints '^20000$' kubectl exec client -- /busybox timeout 60 /busybox wget -qO - http://store.default.svc.cluster.local/long
[ "$(node_of client)" != "$(node_of store-0)" ] || fail 'the pods share a worker'
kubectl delete poddisruptionbudget store
wait $replacement
until_true prints '^store-0 +1/1' kubectl get pods
after=$(node_of store-0)
[[ $after != "$before" && $(vms) = "$after" ]] || fail "the pod runs on $after, and the VMs are $(vms)"
[ "$(vm_field "$after" '{{.host}}')" != "$host" ] || fail "both workers were on $host"
until_true prints '^through-the-replacement$' fetch

say 'The volume grows while it is mounted'
kubectl patch pvc data-store-0 -p '{"spec":{"resources":{"requests":{"storage":"256Mi"}}}}'
until_true prints '^256Mi$' kubectl get pvc data-store-0 -o 'jsonpath={.status.capacity.storage}'
until_true prints ' 2[0-9]{2} ' kubectl exec store-0 -- /busybox df -m /data
