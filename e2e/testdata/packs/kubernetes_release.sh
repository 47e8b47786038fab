# An installation of the released pack upgrades with its objects, and its workers' job does not change.
# hosts: 3
# pack: kubernetes
# needs: kubectl kubelet-1.33.4 kubelet-1.34.3 python3 curl
# shellcheck shell=bash source=e2e/cloudlab/kubernetes.sh
. "$(dirname "$0")/../../cloudlab/kubernetes.sh"
released=$examples/../../.build/released-02982b6b/internal/pack/catalogue/kubernetes
pack=${PACK_SOURCE:-kubernetes}

say 'Install the released pack'
members=$(wc -w <<<"$lab_hosts")
if [ -e "$LAB/dev" ]; then serve_releases 127.0.0.1; else serve_releases 192.0.2.254; fi
show berth pack install "$released" k8s -set etcd_members="$members" -set size=1GiB -set release_url="$release"
berth pack run k8s kubeconfig >"$KUBECONFIG"
until_true kubectl create secret generic kept --from-literal value=through-the-upgrade

say 'Upgrade'
show berth pack upgrade k8s "$pack"
# The API server may have moved. The earlier certificates must still work.
read -r address port < <(output_of address_of k8s)
sed -i "s,server: .*,server: https://$address:$port," "$KUBECONFIG"
until_true prints '^through-the-upgrade$' kubectl get secret kept -o 'go-template={{base64decode .data.value}}'

say 'The data is guarded from now on'
berth pack stop k8s
for i in $(seq 0 $((members - 1))); do until_true berth volume delete -yes "k8s-etcd-$i"; done
refused 'volumes of all its members are missing' berth pack start k8s

say 'An upgrade would replace no worker'
workers_job() { berth pack render "$1" -set workers=2 | sed -n '/^job ".*-workers"/,/^}/p' | grep .; }
diff <(workers_job "$released") <(workers_job "$pack")
workers_job "$pack" >/dev/null
