#!/bin/sh
# redis-commander 0.9.0 serves its JSON viewer from its own folder node_modules, which only a global installation has. After a local one, the server
# starts without a warning but the script is missing. The page then shows an empty editor for each JSON document.
#
# Output seen on 2027-01-04:
#   local: 404; global: 200
#
# Needs curl, Node.js 20 and npm; changes nothing outside a temporary folder, and listens on loopback ports PORT and PORT + 1.
set -eu
port=${PORT:-21704}
here=$(mktemp -d)
servers=
trap '[ -z "$servers" ] || kill $servers; wait; rm -rf "$here"' EXIT
cd "$here"
mkdir local
npm install --prefix local --silent --no-audit --no-fund --ignore-scripts redis-commander@0.9.0
npm install --global --prefix "$here/global" --silent --no-audit --no-fund --ignore-scripts redis-commander@0.9.0

# Starts program $1 on port $2, and sets $status to the HTTP status of the viewer's script.
fetch_viewer() {
    HOME=$here "$1" --address 127.0.0.1 --port "$2" --redis-socket "$here/none" --redis-optional --nosave >"$2.log" 2>&1 &
    servers="$servers $!"
    for _ in $(seq 300); do grep -q 'listening on' "$2.log" && break; sleep 0.1; done
    status=$(curl -s --noproxy '*' -o /dev/null -w '%{http_code}' "http://127.0.0.1:$2/json-viewer/jquery.json-viewer.js")
}
fetch_viewer local/node_modules/.bin/redis-commander "$port"
result="local: $status"
fetch_viewer global/bin/redis-commander $((port + 1))
result="$result; global: $status"
echo "$result"
[ "$result" = "local: 404; global: 200" ]
