# The cloud controllers maintain VMs, load balancers and volumes for a real API server. The VMs run no kubelet, so the test acts for them.
# hosts: 2
# pack: kubernetes
# needs: berth-kubernetes kubectl kubelet-1.33.4 kubelet-1.34.3 python3 curl qemu-system-x86_64 haproxy
# shellcheck shell=bash source=e2e/cloudlab/kubernetes.sh
. "$(dirname "$0")/../../cloudlab/kubernetes.sh"
# shellcheck source=e2e/cloudlab/kubernetes_cloud.sh
. "$(dirname "$0")/../../cloudlab/kubernetes_cloud.sh"
INTERVAL=2

# join VM registers a ready node.
join() {
	local address
	address=$(output_of eval "vm_field $1 '{{index .addresses 0}}'")
	kubectl create -f - <<-END
		apiVersion: v1
		kind: Node
		metadata: {name: $1, labels: {berth.local/pool: main}}
		spec: {providerID: "berth://$1"}
		status: {addresses: [{type: InternalIP, address: $address}], conditions: [{type: Ready, status: "True"}]}
	END
	echo "$1" >>"$LAB/joined"
}
heartbeats() {
	while sleep 15; do
		while read -r node; do
			kubectl patch node "$node" --subresource status -p '{"status":{"conditions":[{"type":"Ready","status":"True","lastHeartbeatTime":"'"$(date -u +%FT%TZ)"'"}]}}' || true
		done <"$LAB/joined"
	done >/dev/null 2>&1
}
new_vm() { vms | grep -vxFf "$LAB/joined" | first_line; }
attachment() {
	kubectl create -f - <<-END
		apiVersion: storage.k8s.io/v1
		kind: VolumeAttachment
		metadata: {name: data}
		spec: {attacher: csi.berth.local, nodeName: $1, source: {persistentVolumeName: $(kubectl get pvc data -o 'jsonpath={.spec.volumeName}')}}
	END
	until_true prints '^true$' kubectl get volumeattachment data -o 'jsonpath={.status.attached}'
}
# Without the marker, kubectl would read the flow style as JSON.
create() { printf -- '---\n%s\n' "$1" | kubectl create -f -; }
claim() { create "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $1}, spec: {accessModes: [$2], resources: {requests: {storage: 32Mi}}}}"; }

say 'Install in a project, with its own token'
enter_cloud 128MiB
blank_image "$LAB/worker.img"
berth image import worker "$LAB/worker.img"
refused 'set credentials' tenant pack install "$pack" k8s -set "$(pools 1)"
store_token "$LAB/k8s.token"
show tenant pack install "$pack" k8s "${cloud_values[@]}" -set release_url="$release"
connect

say 'A missing image fails the upgrade'
refused 'pool main: .*nothing' tenant pack upgrade k8s -set 'node_pools={ main = { count = 1, image = "nothing" } }'

say 'A pool has VMs on both hosts, whose tokens work until they have joined'
tenant pack upgrade k8s -set "$(pools 2)" -skip-hooks
touch "$LAB/joined"
heartbeats &
first=$(output_of new_vm)
prints "bootstrap-token-${first##*-}" kubectl get secrets -n kube-system
join "$first"
second=$(output_of new_vm)
join "$second"
tenant pack run k8s wait
[ "$lab_hosts" = h1 ] || [ "$(vm_field "$first" '{{.host}}')" != "$(vm_field "$second" '{{.host}}')" ] || fail 'the workers share a host'
prints '^No resources' kubectl get secrets -n kube-system -l "berth.local/vm in ($first,$second)"

say 'A claim gets a volume, which grows, and follows its attachment to the other host'
claim many ReadWriteMany
claim data ReadWriteOnce
until_true prints 'use the access mode ReadWriteOnce' kubectl describe pvc many
until_true prints '^Bound$' kubectl get pvc data -o 'jsonpath={.status.phase}'
volume=$(volume_of data)
for vm in "$first" "$second"; do
	attachment "$vm"
	prints "^$(vm_field "$vm" '{{.host}}')$" berth volume status -t '{{.node_name}}' "$volume"
	prints "$volume" berth vm status "$vm"
	kubectl delete --timeout 5m volumeattachment data
done
owner=$(kubectl get pv -o 'jsonpath={.items[0].metadata.annotations.berth\.local/cluster}')
kubectl annotate pv --all --overwrite berth.local/cluster=original
kubectl patch pvc data -p '{"spec":{"resources":{"requests":{"storage":"64Mi"}}}}'
until_true prints 'belongs to another cluster' kubectl describe pvc data
kubectl annotate pv --all --overwrite berth.local/cluster="$owner"
until_true prints FileSystemResizePending kubectl describe pvc data
prints '^64$' berth volume status -t '{{.state.size_mib}}' "$volume"
kubectl delete --timeout 5m pvc data many
until_true prints "$volume" berth recycle list

say 'A service gets a load balancer for the node ports'
kubectl create service loadbalancer dns --tcp 53
kubectl patch service dns --type json -p '[{"op":"replace","path":"/spec/ports/0/protocol","value":"UDP"}]'
until_true prints '^203\.0\.113\.' service_address dns
create '{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, loadBalancerIP: 10.64.2.9, ports: [{port: 80}]}}'
until_true prints 'web-.* tcp://10.64.2.9:80' berth get load_balancer
note 'It is replaced after its deletion, and has an address although no backend works'
until_true service_address web
berth delete load_balancer -yes "$(berth get load_balancer | grep -o 'k8s-[0-9a-f]*-web-[0-9a-f]*' | first_line)"
until_true prints address-lost kubectl describe service web
until_true service_address web
until_true prints 'every address of a route fails' berth get load_balancer
kubectl delete --timeout 5m service web
until_true omits web- berth get load_balancer
balancer=$(berth get load_balancer | grep -o 'k8s-[0-9a-f]*-dns-[0-9a-f]*' | first_line)
backends() { berth describe load_balancer "$balancer"; }
prints "\"$(vm_field "$second" '{{index .addresses 0}}'):3[0-9]{4}\"" backends

say 'A replacement waits for the new node, and for a disruption budget'
last=$(vms | sort | first_line) # it is drained last
kubectl run guarded --image none --labels app=guarded --overrides '{"spec":{"nodeName":"'"$last"'","terminationGracePeriodSeconds":0}}'
kubectl patch pod guarded --subresource status -p '{"status":{"phase":"Running","conditions":[{"type":"Ready","status":"True"}]}}'
kubectl create poddisruptionbudget guarded --selector app=guarded --min-available 1
refused 'no node pool has the node' tenant pack run k8s replace node=nothing
tenant pack upgrade k8s -set "$(pools 1 'labels = { tier = "new" }')" >"$LAB/upgrade.log" 2>&1 &
upgrade=$!
third=$(output_of new_vm)
prints '^$' kubectl get node "$last" -o 'jsonpath={.spec.unschedulable}'
join "$third"
until_true grep 'a disruption budget protects pod default/guarded' "$LAB/upgrade.log"
kubectl get pod guarded
kubectl delete poddisruptionbudget guarded
wait $upgrade || fail "$(<"$LAB/upgrade.log")"
cat "$LAB/upgrade.log"
prints "^node/$(vms)$" eval 'kubectl get nodes -o name | paste -sd " "'
until_true prints "\[\"$(vm_field "$(vms)" '{{index .addresses 0}}'):3[0-9]{4}\"\]" backends
omits 'vm/' berth recycle list || fail "the workers' disks use the quota"

say 'A load balancer without nodes drops their addresses'
kubectl label nodes --all node.kubernetes.io/exclude-from-external-load-balancers=true
until_true prints no-kubernetes-nodes backends

say 'The action wait undoes release'
tenant pack run k8s release -yes
tenant pack run k8s wait &
waiting=$!
join "$(output_of new_vm)"
wait $waiting
prints address-lost kubectl describe service dns
until_true service_address dns

say 'A revoked token fails the job, and the uninstallation does not abandon the VMs'
berth project service-account replace k8s >"$LAB/k8s.token"
until_true mentions k8s-cloud berth health
until_true ready k8s-cloud 0
refused 'before-uninstall: .*berth pack stop' tenant pack uninstall k8s -yes
prints '^k8s +deployed' berth pack status k8s

say "An administrator's token is refused"
store_token <(echo "$BERTH_TOKEN")
until_true prints 'must be limited to the project' berth job logs k8s-cloud
store_token "$LAB/k8s.token"
until_true ready k8s-cloud 1

say 'The uninstallation deletes the VMs and the load balancers without an API server'
berth job stop k8s
show tenant pack uninstall k8s -yes
omits . vms || fail 'a VM remains'
omits 'vm/' berth recycle list || fail "the workers' disks use the quota"
until_true omits k8s berth get load_balancer
