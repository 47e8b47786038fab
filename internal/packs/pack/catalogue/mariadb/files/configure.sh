#!/bin/sh
# Prints the configuration of MariaDB. A node's name begins with its start time, for the choice of the writer.
set -eu
tls="socket.ssl_key=/secrets/key.pem;socket.ssl_cert=/secrets/cert.pem;socket.ssl_ca=/secrets/ca.pem"
ist_bind= # the node's bridge lacks the advertised address
[ "${BERTH_ALLOC_IP:-$BERTH_IP_GALERA}" = "$BERTH_IP_GALERA" ] || ist_bind="ist.recv_bind=$BERTH_ALLOC_IP:$BERTH_PORT_IST;"
cat <<EOF
[mariadbd]
datadir = /data/db
socket = /tmp/mariadb.sock
pid_file = /tmp/mariadb.pid
bind_address = 0.0.0.0
port = $BERTH_PORT_CLIENT
ssl_cert = /secrets/server.pem
ssl_key = /secrets/server.pem
skip_name_resolve
character_set_server = utf8mb4
max_connections = $MAX_CONNECTIONS
max_allowed_packet = 64M
key_buffer_size = 8M
aria_pagecache_buffer_size = 16M
innodb_buffer_pool_size = $((MEMORY_MIB * 2 / 5))M
innodb_flush_log_at_trx_commit = 1
innodb_autoinc_lock_mode = 2
binlog_format = ROW
# Lets app create triggers and functions. Other members apply their rows, and do not run them.
log_bin_trust_function_creators = ON
enforce_storage_engine = InnoDB

wsrep_on = ON
wsrep_provider = /usr/lib/galera/libgalera_smm.so
wsrep_cluster_name = $(echo "$MEMBERS" | sha1sum | cut -c 1-20)
wsrep_node_name = $(date +%s)-m$BERTH_ALLOC_INDEX
wsrep_node_address = $BERTH_IP_GALERA:$BERTH_PORT_GALERA
wsrep_provider_options = "gmcast.listen_addr=ssl://0.0.0.0:$BERTH_PORT_GALERA;ist.recv_addr=$BERTH_IP_GALERA:$BERTH_PORT_IST;${ist_bind}pc.recovery=false;$tls"
wsrep_sst_method = mariabackup
wsrep_sst_auth = app:
wsrep_sst_receive_address = $BERTH_IP_GALERA:$BERTH_PORT_SST
wsrep_slave_threads = 2
wsrep_sync_wait = 1

[sst]
encrypt = 3
tkey = /secrets/key.pem
tcert = /secrets/cert.pem
tca = /secrets/ca.pem
EOF
