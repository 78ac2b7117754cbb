#!/bin/sh
# asynq 0.26.0 lets go-redis resend its scripts after a lost reply, which has two effects. Enqueue returns "task ID conflicts with another task" for a task
# that has no chosen ID and was enqueued. And a worker takes a task without learning of it. That counts as a failed attempt when the lease expires, so a
# task with MaxRetry(0) is archived although its handler never ran. The script takes two minutes.
#
# Output seen on 2027-01-02, with Redis 7.0.15:
#   Enqueue: task ID conflicts with another task; pending 1; later: runs 0, archived 1
#
# Needs Debian 12's package archive and Go 1.26; changes nothing outside a temporary folder, and listens on loopback port PORT.
set -eu
port=${PORT:-22951}
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill $server; wait; rm -rf "$here"' EXIT
cd "$here"
apt-get -q download redis-server=5:7.0.15-1~deb12u7 redis-tools=5:7.0.15-1~deb12u7 libjemalloc2 liblzf1 liblua5.1-0 lua-bitop lua-cjson libsystemd0 >/dev/null 2>&1
for package in *.deb; do dpkg -x "$package" root; done
libraries=$(find "$here/root" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd:)
LD_LIBRARY_PATH=$libraries root/usr/bin/redis-server --bind 127.0.0.1 --port "$port" --save '' >log 2>&1 &
server=$!
for _ in $(seq 100); do grep -q 'Ready to accept' log && break; sleep 0.1; done

cat >main.go <<'END'
package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
)

type lossyConn struct {
	net.Conn
	lose func(reply []byte) bool
}

func (c lossyConn) Read(reply []byte) (int, error) {
	n, err := c.Conn.Read(reply)
	if c.lose(reply[:n]) {
		return 0, io.EOF
	}
	return n, err
}

// losing returns a client whose connection breaks at the nth reply that matches.
func losing(n int32, matches func(reply, text []byte) bool, text string) *redis.Client {
	var seen atomic.Int32
	return redis.NewClient(&redis.Options{Dialer: func(context.Context, string, string) (net.Conn, error) {
		conn, err := net.Dial("tcp", os.Args[1])
		return lossyConn{conn, func(reply []byte) bool { return matches(reply, []byte(text)) && seen.Add(1) == n }}, err
	}})
}

func main() {
	inspector := asynq.NewInspector(asynq.RedisClientOpt{Addr: os.Args[1]})
	client := asynq.NewClientFromRedisClient(losing(2, bytes.Equal, ":1\r\n")) // the first is the reply to SADD
	_, err := client.Enqueue(asynq.NewTask("invoice", nil), asynq.MaxRetry(0))
	pending, _ := inspector.ListPendingTasks("default")

	var runs atomic.Int32
	asynq.NewServerFromRedisClient(losing(1, bytes.Contains, "invoice"), asynq.Config{}).Start(
		asynq.HandlerFunc(func(context.Context, *asynq.Task) error { runs.Add(1); return nil }))
	var archived []*asynq.TaskInfo
	for i := 0; i < 200 && len(archived) == 0 && runs.Load() == 0; i++ {
		time.Sleep(time.Second)
		archived, _ = inspector.ListArchivedTasks("default")
	}
	fmt.Printf("Enqueue: %v; pending %d; later: runs %d, archived %d\n", err, len(pending), runs.Load(), len(archived))
}
END
export GOMODCACHE="${GOMODCACHE:-$here/modules}" GOCACHE="${GOCACHE:-$here/cache}" GOFLAGS='-modcacherw -mod=mod'
printf 'module finding\ngo 1.26.0\nrequire github.com/hibiken/asynq v0.26.0\nrequire github.com/redis/go-redis/v9 v9.24.1\n' >go.mod
result=$(go run main.go "127.0.0.1:$port" 2>/dev/null)
echo "$result"
[ "$result" = "Enqueue: task ID conflicts with another task; pending 1; later: runs 0, archived 1" ]
