#!/bin/bash
# Health checks, and changes to the running member. They start no Erlang VM.

# holds EXPRESSION evaluates Erlang in the member, with All bound to the cluster's nodes.
# erl_call looks up the host name, which must not wait for a name server.
holds() {
	[[ $(RES_OPTIONS=attempts:0 timeout 8 erl_call -address "127.0.0.1:$BERTH_PORT_CLUSTER" -R -e <<<"All = rabbit_nodes:all(), $1." 2>&1) == '{ok, true}'* ]]
}

# The majority does not call the node monitor, which can block during a partition.
minority='2 * length(mnesia:system_info(running_db_nodes)) =< length(All)'

case $1 in
ready) # a paused member closes its listeners
	sh /local/store.sh usable || exit
	if [[ ! -e /tmp/configured ]]; then
		echo "joining the cluster$(find /tmp/hosts -mmin +1 -printf '; if the member that stopped last is lost, run the action force-boot' 2>/dev/null)"
		exit 1
	fi
	exec 3<>"/dev/tcp/127.0.0.1/$BERTH_PORT_AMQP" && : >/tmp/served || exit
	exec 3>&-
	if holds "$minority" && ! holds 'rabbit_node_monitor:partitions() =:= []'; then
		echo "split from the majority"
		exit 1
	fi
	;;
connected) # RabbitMQ does not always recover from a partition without a restart
	[[ -e /tmp/served ]] || exit 0
	if holds 'case rabbit:is_running() of
		true -> '"$minority"' andalso rabbit_node_monitor:partitions() =/= [];
		false -> length(All) > 1 andalso 2 * length([N || N <- [node() | nodes()], lists:member(N, All)]) > length(All) end'; then
		echo "split from the majority, or still paused although it is reachable"
		exit 1
	fi
	;;
set-password)
	holds '{ok, Password} = file:read_file("/secrets/password"),
		ok =:= rabbit_auth_backend_internal:change_password(<<"app">>, string:trim(Password, trailing, "\n"), <<"berth">>)' ||
		{ echo "Cannot set the password: the member is not serving, or the user app was deleted." >&2 && exit 1; }
	;;
force-boot)
	holds 'yes =:= mnesia:system_info(is_running) andalso ok =:= rabbit_table:force_load()' ||
		{ echo "This member has no data, or is still starting. Select another with -member." >&2 && exit 1; }
	;;
lacks-user) holds 'rabbit_auth_backend_internal:lookup_user(<<"app">>) =:= {error, not_found}' ;;
load-certificate) holds 'ok =:= ssl:clear_pem_cache()' ;;
esac
