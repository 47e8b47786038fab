#!/bin/sh
# Creates key.pem, ca.pem and cert.pem in /secrets, for the subjectAltName $1. All members derive the same
# P-256 key from the secret peer-key, so each member's CA certificate verifies the others' certificates.
set -eu
umask 077
cd /secrets
export OPENSSL_CONF=/dev/null

# An ECPrivateKey in DER (RFC 5915): header, 32 bytes of key, curve.
{
	printf '\060\061\002\001\001\004\040'
	openssl dgst -sha256 -binary peer-key
	printf '\240\012\006\010\052\206\110\316\075\003\001\007'
} | openssl pkey -inform DER -out key.pem

openssl req -x509 -key key.pem -days 36500 -subj /CN=members-ca -out ca.pem \
	-addext basicConstraints=critical,CA:TRUE -addext keyUsage=keyCertSign
openssl req -x509 -key key.pem -days 36500 -subj /CN=member -out cert.pem -CA ca.pem -CAkey key.pem \
	-addext basicConstraints=CA:FALSE -addext "subjectAltName=$1"
