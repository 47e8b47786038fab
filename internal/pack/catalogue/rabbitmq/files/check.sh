#!/bin/bash
# Health checks. They start no Erlang VM.

# holds EXPRESSION evaluates Erlang in the member, with All bound to the cluster's nodes.
# erl_call looks up the host name, which must not wait for a name server.
holds() {
	[[ $(RES_OPTIONS=attempts:0 timeout 8 erl_call -address "127.0.0.1:$BERTH_PORT_CLUSTER" -R -e <<<"All = rabbit_nodes:all(), $1." 2>&1) == '{ok, true}'* ]]
}

case $1 in
ready) # a paused member closes its listeners
	[[ -e /data/rabbitmq/joined ]] || { echo "joining the cluster" && exit 1; }
	exec 3<>"/dev/tcp/127.0.0.1/$BERTH_PORT_AMQP" && : >/tmp/served
	;;
connected) # RabbitMQ does not always recover from a partition without a restart
	[[ -e /tmp/served ]] || exit 0
	if holds 'case rabbit:is_running() of
		true -> rabbit_node_monitor:partitions() =/= [] andalso 2 * length(mnesia:system_info(running_db_nodes)) =< length(All);
		false -> length(All) > 1 andalso 2 * length([N || N <- [node() | nodes()], lists:member(N, All)]) > length(All) end'; then
		echo "split from the majority, or still paused although it is reachable"
		exit 1
	fi
	;;
esac
