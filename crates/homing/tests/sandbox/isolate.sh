#!/bin/sh
# Runs a command in namespaces of its own, with only loopback: isolate.sh COMMAND...
#
# The guides' host names lead to this machine there, and only the test's authorities are trusted.
# $ISOLATED names a folder with a certificate for those names. Every process ends with the command.
set -eu
# The sandbox has a /dev of its own, and so would not see files in /dev/shm.
export TMPDIR=/tmp

if [ $$ != 1 ]; then
    ISOLATED=$(mktemp -d)
    export ISOLATED
    trap 'rm -rf "$ISOLATED"' EXIT
    unshare --net --mount --pid --fork --kill-child --mount-proc sh "$0" "$@"
    exit
fi

ip link set lo up
(
    cd "$ISOLATED"
    echo '127.0.0.1 localhost relay.example.net tools.example.net hooks.example.net
127.0.0.2 api.openai.com api.anthropic.com' > hosts
    issue() {
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@" 2> openssl.log
    }
    issue -subj /CN=authority -keyout authority.key -out trusted.pem
    issue -subj /CN=server -keyout key.pem -out cert.pem -CA trusted.pem -CAkey authority.key \
        -addext basicConstraints=CA:FALSE \
        -addext subjectAltName=DNS:localhost,DNS:api.openai.com,DNS:api.anthropic.com
    mount --bind hosts /etc/hosts
    mount --bind trusted.pem /etc/ssl/certs/ca-certificates.crt
)
# This shell stays, to collect the daemons that have lost their parents.
"$@"
exit $?
