# VMs with real kubelets join the Kubernetes pack, run pods behind a service, are upgraded and are removed.
# pack: kubernetes
# image: systemd dbus kmod containerd runc containernetworking-plugins iptables iproute2 curl jq busybox-static mount
# needs: kubectl kubelet-1.33.4 kubelet-1.34.3 coredns guest python3 curl qemu-system-x86_64 sfdisk mke2fs iptables /usr/lib/cni/bridge
# shellcheck shell=bash source=e2e/cloudlab/kubernetes_worker.sh
. "$(dirname "$0")/../../cloudlab/kubernetes_worker.sh"

say 'Install the control plane and a worker'
add_uplink
serve_releases 192.0.2.1
make_guest
show berth pack install kubernetes k8s -set size=1GiB -set release_url="$release" -set kubernetes_version=$old -set workers=1 -wait 30m \
	-set worker_image="$LAB/worker.qcow2" -set worker_accel=tcg -set worker_cpu=500m -set worker_memory=2GiB -set worker_disk=3GiB \
	-set pause_image=berth.test/busybox:1 -set dns_image=berth.test/coredns:1
berth pack run k8s kubeconfig >"$KUBECONFIG"
until_true prints "^k8s-worker-0 +Ready .* v$old" kubectl get nodes

say 'A pod serves a request to its service, by name'
deploy_web

say 'The token of a join script can request a certificate, and cannot read secrets'
eval "$(berth pack run k8s join-script | grep -E '^(TOKEN|CA)=')"
base64 -d <<<"$CA" >"$LAB/ca.crt"
api() { curl -sS --cacert "$LAB/ca.crt" -H @- "https://192.0.2.1:6443/$1" <<<"Authorization: Bearer $TOKEN"; }
until_true prints CertificateSigningRequestList api apis/certificates.k8s.io/v1/certificatesigningrequests
prints Forbidden api api/v1/secrets

say 'Upgrade, and add a worker, whose pod reaches the first one'
show berth pack upgrade k8s -set kubernetes_version=$new -set workers=2 -wait 40m
for index in 0 1; do until_true prints "^k8s-worker-$index +Ready .* v$new" kubectl get nodes; done
on_node() { echo '{"spec":{"template":{"spec":{"nodeSelector":{"kubernetes.io/hostname":"'"$1"'"}}}}}'; }
kubectl patch deployment web -p "$(on_node k8s-worker-0)"
kubectl create deployment client --image berth.test/busybox:1 --replicas 0
kubectl patch deployment client -p "$(on_node k8s-worker-1)"
kubectl scale deployment client --replicas 1
kubectl rollout status deployment/web --timeout 15m
until_true prints '^hello$' fetch_from deployment/client

say 'Scaling down drains the second worker, and deletes its node'
show berth pack upgrade k8s -set workers=1
prints '^node/k8s-worker-0$' eval 'kubectl get nodes -o name | paste -sd " "'
prints '^Pending$' kubectl get pods -l app=client -o 'jsonpath={.items[*].status.phase}'
