# Functions that create keys and certificates in the working directory. Every task derives the same CA
# key from a secret, so each task's copy of the CA certificate verifies the others' certificates.
# shellcheck shell=sh
export OPENSSL_CONF=/dev/null
umask 077

# digest SECRET PURPOSE prints 32 bytes.
digest() { { echo "$2" && cat "/secrets/$1"; } | openssl dgst -sha256 -binary; }

# derive_key SECRET NAME writes the P-256 key NAME.key, from an ECPrivateKey in DER (RFC 5915).
derive_key() {
	{
		printf '\060\061\002\001\001\004\040'
		digest "$1" "$2"
		printf '\240\012\006\010\052\206\110\316\075\003\001\007'
	} | openssl pkey -inform DER -out "$2.key"
}

# derive_ca SECRET NAME writes NAME.key and NAME.crt.
derive_ca() {
	derive_key "$1" "$2"
	openssl req -x509 -key "$2.key" -days 36500 -subj "/CN=kubernetes-$2" -out "$2.crt" \
		-addext basicConstraints=critical,CA:TRUE -addext keyUsage=keyCertSign
}

# issue CA NAME SUBJECT DAYS [HOSTS] writes NAME.key and NAME.crt. With HOSTS, it is also for a server.
issue() {
	openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$2.key"
	openssl req -x509 -key "$2.key" -CA "$1.crt" -CAkey "$1.key" -subj "$3" -days "$4" -out "$2.crt" \
		-addext basicConstraints=CA:FALSE -addext "extendedKeyUsage=clientAuth${5:+,serverAuth}" ${5:+-addext "subjectAltName=$5"}
}

# print_kubeconfig NAME HOST[:PORT] prints a kubeconfig for a certificate. Any address of a server will do,
# because the client verifies the name "kubernetes".
print_kubeconfig() {
	case $2 in *:*) server=$2 ;; *) server=$2:$BERTH_PORT_API ;; esac
	cat <<-END
		apiVersion: v1
		kind: Config
		current-context: "$CLUSTER"
		contexts:
		- name: "$CLUSTER"
		  context: {cluster: "$CLUSTER", user: "$CLUSTER"}
		clusters:
		- name: "$CLUSTER"
		  cluster:
		    server: https://$server
		    tls-server-name: kubernetes
		    certificate-authority-data: $(base64 -w 0 /secrets/ca.crt)
		users:
		- name: "$CLUSTER"
		  user:
		    client-certificate-data: $(base64 -w 0 "$1.crt")
		    client-key-data: $(base64 -w 0 "$1.key")
	END
}

# bootstrap_token ID SECRET [EXPIRATION] prints the Secret of a bootstrap token.
# shellcheck disable=SC2016 # single quotes are text in a here-document
bootstrap_token() {
	cat <<-END
		apiVersion: v1
		kind: Secret
		metadata: {name: bootstrap-token-$1, namespace: kube-system}
		type: bootstrap.kubernetes.io/token
		stringData: {token-id: "$1", token-secret: "$2", usage-bootstrap-authentication: "true"${3:+, expiration: '$3'}}
	END
}
