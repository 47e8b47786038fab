#!/usr/bin/env bash
# Shows tenant networks on the three hosts of e2e/cloudlab. `make demo-cloud` builds its inputs.
# Usage: cloudlab run cloud.sh CONTAINER_IMAGE VM_IMAGE
# shellcheck source=e2e/cloudlab/lib.sh
. "$(dirname "$0")/../cloudlab/lib.sh"
container=oci-archive:$(realpath "$1") vm=$(realpath "$2")
cd "$(dirname "$0")/../.."

say 'Three hosts in network namespaces form a secured cluster'
show berth node status

say 'Enable tenant networks'
show berth network enable -wait 10m
show berth apply -f examples/cloud/public.hcl

say 'Tenants red and blue use the same subnet; red also runs a VM'
show berth apply -n red -f examples/cloud/tenant.hcl -f examples/cloud/vm.hcl -var image="$container" -var vm_image="$vm" -var node=h1 -var vm_node=h2 -wait 10m
show berth apply -n blue -f examples/cloud/tenant.hcl -var image="$container" -var node=h3 -wait 10m
show berth get network -A
show berth ps -A

say "Red's container on h1 reaches the VM on h2 by name"
echo '$ berth exec -n red web wget -qO- http://db:8080'
LIMIT=600 output_of prints '^hello from' berth exec -n red web timeout 3 wget -qO- http://db:8080

say "Blue can neither resolve that name nor reach the VM's address"
for target in db.red.berth 10.0.0.50; do
	echo "\$ berth exec -n blue web wget -qO- http://$target:8080"
	answer=$(berth exec -n blue web sh -c "timeout 4 wget -qO- http://$target:8080 2>&1 || echo 'no answer'")
	echo "$answer"
	[[ $answer == *'no answer' ]] || fail "blue reached $target"
done

say "An outside client reaches each tenant's floating IP"
for tenant in red blue; do
	address=$(BERTH_NAMESPACE=$tenant detail floating_ip web address)
	echo "outside\$ curl http://$address"
	output_of prints "^hello from $tenant" cloudlab on outside curl -sS --noproxy '*' --max-time 3 "http://$address"
done

say 'Done'
