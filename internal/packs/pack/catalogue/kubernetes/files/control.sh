#!/bin/sh
# Runs the component of the control plane that $1 names.
set -eu
cd /secrets
# shellcheck source=/dev/null
. /local/pki.sh
chmod +x /local/kube*
derive_ca ca-key ca

# addons prints the objects that workers need. A worker has only the token, so it verifies the CA by a
# digest of both. The digest is public, and the token has too many values to be guessed from it.
addons() {
	sed "s|@DNS_IMAGE@|$DNS_IMAGE|; s|@SERVICE_PREFIX@|$SERVICE_PREFIX|" /local/addons.yaml
	echo ---
	bootstrap_token worker "$(cat join-token)"
	ca=$(base64 -w 0 ca.crt)
	cat <<-END
		---
		apiVersion: v1
		kind: ConfigMap
		metadata: {name: berth-ca, namespace: kube-public}
		data: {ca: "$ca", digest: "$(printf '%s worker.%s' "$ca" "$(cat join-token)" | sha256sum | cut -c 1-64)"}
	END
}

apply_addons() {
	until curl -fs --max-time 5 --cacert ca.crt -o /dev/null "https://127.0.0.1:$BERTH_PORT_API/readyz" &&
		addons | /local/kubectl --kubeconfig kubeconfig apply --server-side --force-conflicts --validate=false -f - >/dev/null; do
		sleep 1
	done
	touch /tmp/addons-applied
}

apiserver() {
	derive_ca etcd-key etcd-ca
	derive_ca ca-key proxy-ca
	derive_key token-key tokens
	openssl pkey -in tokens.key -pubout -out tokens.pub
	hosts="DNS:$SERVICE,IP:127.0.0.1,IP:$BERTH_IP_API,IP:$SERVICE_PREFIX.1"
	for suffix in '' .default .default.svc .default.svc.cluster.local; do hosts="$hosts,DNS:kubernetes$suffix"; done
	case $ENDPOINT in
	*[!0-9.]*) hosts="$hosts,DNS:$ENDPOINT" ;;
	?*) hosts="$hosts,IP:$ENDPOINT" ;;
	esac
	issue ca server /CN=kube-apiserver 3650 "$hosts"
	issue ca client /CN=kube-apiserver/O=system:masters 3650
	issue etcd-ca etcd /CN=kube-apiserver 3650
	issue proxy-ca proxy /CN=front-proxy-client 3650
	print_kubeconfig client 127.0.0.1 >kubeconfig
	cat >encryption.yaml <<-END
		apiVersion: apiserver.config.k8s.io/v1
		kind: EncryptionConfiguration
		resources:
		- resources: [secrets]
		  providers: [secretbox: {keys: [{name: berth, secret: "$(digest encryption-key secrets | base64)"}]}]
	END
	case $BERTH_IP_API in
	127.*) reconciler=none ;; # Kubernetes refuses a loopback address as the endpoint of a service
	*) reconciler=lease ;;
	esac
	# Workers and pods trust only the cluster's CA, so the first certificate keeps the names that they use.
	[ ! -e own.pem ] || set -- --tls-sni-cert-key server.crt,server.key --tls-sni-cert-key own.pem,own.pem
	(apply_addons &) # tini becomes its parent
	exec /local/kube-apiserver --secure-port "$BERTH_PORT_API" --advertise-address "$BERTH_IP_API" --endpoint-reconciler-type $reconciler \
		--tls-cert-file server.crt --tls-private-key-file server.key --client-ca-file ca.crt --profiling=false "$@" \
		--etcd-servers "$ETCD" --etcd-cafile etcd-ca.crt --etcd-certfile etcd.crt --etcd-keyfile etcd.key \
		--encryption-provider-config encryption.yaml --service-cluster-ip-range "$SERVICE_CIDR" --allow-privileged \
		--authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction --enable-bootstrap-token-auth \
		--service-account-issuer https://kubernetes.default.svc.cluster.local \
		--service-account-key-file tokens.pub --service-account-signing-key-file tokens.key \
		--kubelet-client-certificate client.crt --kubelet-client-key client.key --kubelet-preferred-address-types InternalIP \
		--requestheader-client-ca-file proxy-ca.crt --requestheader-allowed-names front-proxy-client \
		--requestheader-username-headers X-Remote-User --requestheader-group-headers X-Remote-Group \
		--requestheader-extra-headers-prefix X-Remote-Extra- --enable-aggregator-routing \
		--proxy-client-cert-file proxy.crt --proxy-client-key-file proxy.key --shutdown-watch-termination-grace-period 5s
}

[ "$1" != apiserver ] || apiserver
issue ca client "/CN=system:kube-$1" 3650
print_kubeconfig client 127.0.0.1 >kubeconfig
until curl -fs --max-time 5 --cacert ca.crt -o /dev/null "https://127.0.0.1:$BERTH_PORT_API/readyz"; do sleep 1; done
[ "$1" != scheduler ] || exec /local/kube-scheduler --kubeconfig kubeconfig --secure-port 0
exec /local/kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --cluster-name "$CLUSTER" \
	--controllers '*,tokencleaner' --use-service-account-credentials --root-ca-file ca.crt \
	--cluster-signing-cert-file ca.crt --cluster-signing-key-file ca.key --flex-volume-plugin-dir /tmp/flex \
	--allocate-node-cidrs --cluster-cidr "$POD_CIDR" --service-cluster-ip-range "$SERVICE_CIDR"
