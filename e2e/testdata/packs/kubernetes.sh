# The control plane of Kubernetes keeps every acknowledged object through scaling, an upgrade, and the loss of a volume and a host.
# hosts: 3
# pack: kubernetes
# needs: kubectl kubelet-1.33.4 kubelet-1.34.3 python3 curl
# shellcheck shell=bash source=e2e/cloudlab/kubernetes.sh
. "$(dirname "$0")/../../cloudlab/kubernetes.sh"

# any ARG... runs kubectl against a ready API server.
any() { kubectl --server "https://$(output_of address_of k8s | tr ' ' :)" --request-timeout 30s "$@"; }
put() { sleep 1 && any create configmap "record-$1"; }
records() { any get configmaps -o name | sed -n 's|^configmap/record-||p'; }

say 'Install three etcd members and one API server'
serve_releases 192.0.2.254
refused 'set worker_bridge' berth pack install kubernetes k8s -set replicas=2 -set workers=1
show berth pack install kubernetes k8s -set etcd_members=3 -set size=1GiB -set kubernetes_version=$old -set release_url="$release"
berth pack run k8s kubeconfig user=alice >"$KUBECONFIG"
until_true prints 'Username +alice' kubectl auth whoami
prints "^Server Version: v$old" kubectl version
refused 403 curl -fsSk "https://$(address_of k8s | tr ' ' :)/api/v1/secrets"

say 'The controller manager creates pods, and the scheduler finds no node for them'
kubectl create deployment web --image registry.example/web --replicas 2
until_true prints '^Unschedulable Unschedulable$' kubectl get pods -o 'jsonpath={.items[*].status.conditions[*].reason}'
kubectl create secret generic kept --from-literal value=through-the-upgrade
token=$(output_of kubectl create token default)

say 'A version that does not exist changes nothing'
refused 'Cannot download' berth pack upgrade k8s -set kubernetes_version=1.34.99

say 'Upgrade, and scale to two API servers'
start_writer put
show berth pack upgrade k8s -set kubernetes_version=$new -set replicas=2
prints "^Server Version: v$new" any version
prints '^through-the-upgrade$' any get secret kept -o 'go-template={{base64decode .data.value}}'
prints 'system:serviceaccount:default:default' curl -sk -H @- "https://$(address_of k8s | tr ' ' :)/api/v1/nodes" <<<"Authorization: Bearer $token"
refused 'must keep the minor version' berth pack upgrade k8s -set kubernetes_version=$old

say 'An etcd member loses its data, and copies that of the others'
member=$(member_alloc k8s-etcd 0)
berth alloc exec "$member" mv /data/db /data/lost
berth alloc signal -s KILL "$member"
# shellcheck disable=SC2016 # expanded in the task
until_true berth alloc exec "$member" sh -c 'test -d /data/db/member/wal && curl -fs "http://127.0.0.1:$BERTH_PORT_METRICS/health"'

say 'A host with an API server and an etcd member is cut off'
lost=$(instances k8s | cut -d ' ' -f 3 | grep -vx "$(member_host k8s-etcd 0)" | first_line) # the quorum then needs member 0
acknowledged_more 3
isolate "$lost"
acknowledged_more 3
until_true any scale deployment web --replicas 3
until_true prints '^3$' any get deployment web -o 'jsonpath={.status.replicas}'
rejoin "$lost"
until_true ready k8s-etcd 3
acknowledged_more 3
stop_writer
check_records records
