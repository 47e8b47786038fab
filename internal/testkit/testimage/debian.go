package testimage

// Lists of Debian 12 packages, separated by spaces. An image needs a program's package and its libraries.
const (
	// BaseLibraries are the libraries that most programs need.
	BaseLibraries = "libc6 libgcc-s1 libstdc++6 libssl3 zlib1g libcrypt1 "
	// SystemdLibraries are libsystemd and its dependencies.
	SystemdLibraries = " libsystemd0 libcap2 libgcrypt20 libgpg-error0 liblzma5 libzstd1 liblz4-1"
	// PostgresPackages are PostgreSQL's server, client and libraries.
	PostgresPackages = BaseLibraries + "postgresql-15 postgresql-client-15 libpq5 libxml2 libicu72 libpam0g libaudit1 libcap-ng0 libldap-2.5-0 libsasl2-2 " +
		"libgssapi-krb5-2 libkrb5-3 libk5crypto3 libcom-err2 libkrb5support0 libkeyutils1 libgnutls30 libp11-kit0 libidn2-0 libunistring2 " +
		"libtasn1-6 libnettle8 libhogweed6 libgmp10 libffi8 libreadline8 libtinfo6 tzdata" + SystemdLibraries
)
