#!/bin/sh
# Prints the API's JSON response for $PARAM_EXPR.
curl --config /secrets/curlrc --fail-with-body --write-out '\n' --data-urlencode "query=$PARAM_EXPR" "$SCHEME://127.0.0.1:$BERTH_PORT_HTTP/api/v1/query"
