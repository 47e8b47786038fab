#!/bin/sh
# Logs in with the secret password, and prints the server's statistics as "NAME VALUE".
login="app $(cat /secrets/password)"
printf 'set auth 0 0 %d\r\n%s\r\nstats\r\nquit\r\n' ${#login} "$login" | socat -t 5 - "TCP4:127.0.0.1:$BERTH_PORT_CLIENT" | sed -n 's/^STAT //p'
