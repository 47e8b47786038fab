# Functions for the tests of a Kubernetes cluster in a project. Source kubernetes.sh first.
# shellcheck shell=bash disable=SC2154 # kubernetes.sh sets variables

# enter_cloud selects the project shop. The lab routes its gateway to the servers, and serves the releases.
enter_cloud() {
	ip address add 203.0.113.254/24 dev public
	echo 1 >/proc/sys/net/ipv4/ip_forward
	ethtool -K public tx off >/dev/null
	serve_releases 192.0.2.254
	berth network enable >/dev/null
	berth apply -f - <<-END
		external_network "public" {
		  physical { name = "public" }
		  subnets          = ["203.0.113.0/24"]
		  ranges           = ["203.0.113.10-203.0.113.99"]
		  router_addresses = ["203.0.113.254"]
		}
		egress_policy "default" { allow_addresses = ["192.0.2.254:8000"] }
		vm_size "worker" {
		  cpus         = 1
		  memory       = "$1"
		  reserved_cpu = "100m"
		}
	END
	show berth project create shop
	export BERTH_NAMESPACE=shop
	berth project service-account create k8s >"$LAB/k8s.token"
}

# store_token FILE writes the cluster's credentials.
store_token() { berth var put k8s-cloud address="$BERTH_ADDR" ca=@"$BERTH_CACERT" token=@"$1"; }

# tenant COMMAND... runs berth with a developer's rights in the project.
tenant() { BERTH_TOKEN=$(<"$LAB/k8s.token") timeout 40m berth "$@"; }

# connect writes a kubeconfig for the API's floating IP.
connect() {
	local address
	address=$(berth get load_balancer k8s | grep -o '203\.0\.113\.[0-9]*' | first_line)
	tenant pack run k8s kubeconfig server="$address" >"$KUBECONFIG"
	until_true kubectl get nodes
}

# pools COUNT [SETTING] prints a value of node_pools with a host for each worker, if the lab has several.
pools() { echo "node_pools={ main = { count = $1, image = \"worker\", size = \"worker\", disk_gib = ${disk_gib:-1}, max_per_host = $([ "$lab_hosts" = h1 ] && echo 2 || echo 1), ${2:-} } }"; }
vms() { berth vm list -t '{{range .}}{{.name}}{{"\n"}}{{end}}'; }
vm_field() { berth vm status -t "$2" "$1"; }
volume_of() { kubectl get pv "$(kubectl get pvc "$1" -o 'jsonpath={.spec.volumeName}')" -o 'jsonpath={.spec.csi.volumeHandle}'; }
service_address() { kubectl get service "$1" -o 'jsonpath={.status.loadBalancer.ingress[0].ip}' | grep .; }

# The directory of the pack, for a change that the binary does not have yet.
# shellcheck disable=SC2034 # for the tests
pack=${PACK_SOURCE:-kubernetes}
# shellcheck disable=SC2034 # for the tests
cloud_values=(-set size=1GiB -set public=true -set credentials=k8s-cloud -upload driver="$(command -v berth-kubernetes)")
