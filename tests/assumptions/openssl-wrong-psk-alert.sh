#!/bin/sh
# OpenSSL 3.0.20 and 3.6.5: no single TLS 1.3 alert means "wrong pre-shared key". For a known
# identity with a wrong key, 3.0.20 sends illegal_parameter (47), although RFC 8446, section 6.2,
# specifies decrypt_error (51), which 3.6.5 sends. For an unknown identity, a server without a
# certificate sends handshake_failure (40), not unknown_psk_identity (115), and reports "no suitable
# signature algorithm". A client that wants to report a wrong secret should derive the identity
# from the secret, and then look for alert 40.
#
# Output seen on 2026-12-28:
#   3.0.20: right key: none; wrong key: 47; unknown identity: 40 (no suitable signature algorithm)
#   3.6.5: right key: none; wrong key: 51; unknown identity: 40 (no suitable signature algorithm)
#
# Needs Debian 12's package archive and micromamba; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
apt-get -q download openssl=3.0.20-1~deb12u2 libssl3=3.0.20-1~deb12u2 >/dev/null 2>&1
for package in ./*.deb; do dpkg -x "$package" debian; done
micromamba create -q -y -r "$here/root" -p "$here/conda" -c conda-forge openssl=3.6.5 >/dev/null

right=$(printf '%064d' 1)
wrong=$(printf '%064d' 2)

alert() { # OPENSSL IDENTITY KEY
    rm -f socket
    timeout 20 "$1" s_server -unix socket -naccept 1 -www -nocert -tls1_3 -psk_identity known \
        -psk "$right" >server.log 2>&1 &
    for _ in $(seq 100); do grep -qs ACCEPT server.log && break || sleep 0.1; done
    "$1" s_client -unix socket -psk_identity "$2" -psk "$3" </dev/null >client.log 2>&1 || true
    wait
    if grep -q '^Reused' client.log; then echo none; else sed -n 's/.*SSL alert number //p' client.log; fi
    mv server.log last.log
}

report() { # OPENSSL
    echo "$("$1" version | cut -d' ' -f2): right key: $(alert "$1" known "$right");" \
        "wrong key: $(alert "$1" known "$wrong");" \
        "unknown identity: $(alert "$1" other "$right") ($(grep -o 'no suitable [a-z ]*' last.log))"
}

seen=$(
    LD_LIBRARY_PATH=$(echo "$here"/debian/usr/lib/*-linux-gnu) report debian/usr/bin/openssl
    report conda/bin/openssl
)
echo "$seen"
[ "$seen" = "3.0.20: right key: none; wrong key: 47; unknown identity: 40 (no suitable signature algorithm)
3.6.5: right key: none; wrong key: 51; unknown identity: 40 (no suitable signature algorithm)" ]
