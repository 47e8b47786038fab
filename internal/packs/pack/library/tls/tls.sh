#!/bin/sh
# Usage: tls.sh SEED NAME...    where SEED is a file, and a NAME is DNS:HOST or IP:ADDRESS
#
# Issues this task's certificate. The CA's key derives from the seed, so all members trust each other without
# exchanging anything. It writes these files in /secrets, or in $TLS_DIR:
#   ca.pem, cert.pem, key.pem
#   member.pem   cert.pem and key.pem
#   server.pem   the chain and key for clients: the user's own, or else member.pem
#   server.p12   the same for Java, if $KEYSTORE_PASSWORD is set
#
# $CA_NAME is the CA's common name. With $CA_KEY, which is 32 bytes in hexadecimal, the seed is not read.
set -eu
umask 077
key=${CA_KEY:-$(sha256sum <"$1" | cut -c 1-64)}
shift
cd "${TLS_DIR:-/secrets}"
work=$(mktemp -d "$PWD/.tls-XXXXXX")
trap 'rm -rf "$work"' EXIT
export OPENSSL_CONF="$work/config"
cat >"$OPENSSL_CONF" <<-END
	[ca]
	default_ca = issuer
	[issuer]
	database = $work/index
	new_certs_dir = $work
	serial = $work/serial
	private_key = $work/ca.key
	default_md = sha256
	default_startdate = 20200101000000Z
	default_enddate = 21200101000000Z
	policy = policy
	[policy]
	commonName = supplied
	[authority]
	basicConstraints = critical, CA:TRUE, pathlen:0
	keyUsage = critical, keyCertSign, cRLSign
	subjectKeyIdentifier = hash
	[member]
	basicConstraints = critical, CA:FALSE
	keyUsage = critical, digitalSignature
	extendedKeyUsage = serverAuth, clientAuth
	subjectKeyIdentifier = hash
	authorityKeyIdentifier = keyid
	subjectAltName = $(echo "$*" | tr ' ' ,)
END
: >"$work/index"

quietly() { "$@" 2>"$work/log" || { cat "$work/log" >&2 && exit 1; }; }

# An ECPrivateKey in DER (RFC 5915): header, key, curve P-256.
echo "30310201010420${key}a00a06082a8648ce3d030107" | tr a-f A-F | basenc --base16 -d | openssl pkey -inform DER -out "$work/ca.key"

# Only `openssl ca` can backdate a certificate, which a peer with a slower clock needs.
echo 01 >"$work/serial"
quietly openssl req -new -key "$work/ca.key" -subj "/CN=${CA_NAME:-members-ca}" -out "$work/request"
quietly openssl ca -batch -notext -selfsign -extensions authority -in "$work/request" -out ca.pem
quietly openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout key.pem -subj /CN=member -out "$work/request"
quietly openssl ca -batch -notext -rand_serial -cert ca.pem -extensions member -in "$work/request" -out cert.pem
cat cert.pem key.pem >member.pem
if [ -e /secrets/own.pem ]; then ln -sf /secrets/own.pem server.pem; else ln -sf member.pem server.pem; fi
[ -z "${KEYSTORE_PASSWORD:-}" ] || openssl pkcs12 -export -in server.pem -passout env:KEYSTORE_PASSWORD -out server.p12
