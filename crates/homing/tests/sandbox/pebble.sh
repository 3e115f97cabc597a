#!/bin/sh
# Starts Pebble inside isolate.sh, trusts it, and makes it the only issuer: pebble.sh CADDYFILE
set -eu

cat > "$ISOLATED/pebble.json" <<END
{"pebble": {
    "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
    "certificate": "$ISOLATED/cert.pem", "privateKey": "$ISOLATED/key.pem",
    "httpPort": 80, "tlsPort": 443
}}
END
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config "$ISOLATED/pebble.json" \
    > ../pebble.log 2>&1 &
curl -fsS --retry 60 --retry-delay 1 --retry-connrefused https://localhost:15000/roots/0 \
    >> "$ISOLATED/trusted.pem"

sites=$(cat "$1")
cat > "$1" <<END
{
    cert_issuer acme {
        dir https://localhost:14000/dir
        test_dir https://localhost:14000/dir
    }
}
$sites
END
