#!/bin/sh
# go-redis 9.24.1 does not send new credentials from a StreamingCredentialsProvider to an idle connection until the application next uses the pool. A server
# that ends logins with their token therefore closes the connections of a quiet application, although its provider has renewed in time. That next command does
# not use the connection either: it opens a second one, and logs "rejected by hook".
#
# Output seen on 2027-01-04, with Redis 7.0.15 (the users of the pool's connections):
#   before: [old]; 3 s after the renewal: [old]; after one command: [new new]
#
# Needs Debian 12's package archive and micromamba; changes nothing outside a temporary folder, and listens on loopback port PORT.
set -eu
port=${PORT:-21567}
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill $server; wait; rm -rf "$here"' EXIT
cd "$here"
apt-get -q download redis-server=5:7.0.15-1~deb12u7 redis-tools=5:7.0.15-1~deb12u7 libjemalloc2 liblzf1 liblua5.1-0 lua-bitop lua-cjson libsystemd0 >/dev/null 2>&1
for package in *.deb; do dpkg -x "$package" root; done
libraries=$(find "$here/root" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd:)
micromamba create -y -q -p "$here/env" -c conda-forge go-nocgo=1.26 >/dev/null
export PATH="$here/env/bin:$PATH" GOPATH="$here/go" GOCACHE="$here/cache" GOFLAGS=-modcacherw

mkdir app
cat >app/main.go <<'END'
package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
)

type provider struct {
	user      string
	listeners []auth.CredentialsListener
}

func (p *provider) Subscribe(l auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	p.listeners = append(p.listeners, l)
	return auth.NewBasicCredentials(p.user, "pw"), func() error { return nil }, nil
}

func main() {
	ctx, p := context.Background(), &provider{user: "old"}
	observer := redis.NewClient(&redis.Options{Addr: os.Args[1]})
	users := func(wait time.Duration) []string {
		time.Sleep(wait * time.Second)
		return regexp.MustCompile(`\b(old|new)\b`).FindAllString(observer.ClientList(ctx).Val(), -1)
	}
	client := redis.NewClient(&redis.Options{Addr: os.Args[1], StreamingCredentialsProvider: p})
	client.Ping(ctx)
	fmt.Print("before: ", users(0))
	p.user = "new"
	p.listeners[0].OnNext(auth.NewBasicCredentials(p.user, "pw"))
	fmt.Print("; 3 s after the renewal: ", users(3))
	client.Ping(ctx)
	fmt.Println("; after one command:", users(1))
}
END
(cd app && go mod init app && go get github.com/redis/go-redis/v9@v9.24.1 && go build -o app .) 2>build.log

printf 'user %s on >pw +@all\n' old new >users
LD_LIBRARY_PATH=$libraries root/usr/bin/redis-server --bind 127.0.0.1 --port "$port" --save '' --aclfile "$here/users" >log 2>&1 &
server=$!
for _ in $(seq 100); do grep -q 'Ready to accept' log && break; sleep 0.1; done
result=$(app/app "127.0.0.1:$port" 2>errors)
echo "$result"
grep -q 'rejected by hook' errors
[ "$result" = "before: [old]; 3 s after the renewal: [old]; after one command: [new new]" ]
