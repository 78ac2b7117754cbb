#!/bin/sh
# On an asynchronous connection with default settings, redis-rs 1.8.6 ends BLPOP with "timed out" after 500 ms, whatever the command's own timeout is. The
# connection stays open and blocked. The server later pops an item for it, which the library discards, so a consumer that retries never sees that item.
#
# Output seen on 2027-01-02, with Redis 7.0.15:
#   BLPOP: timed out; next BLPOP: second; left: 0
#
# Needs Debian 12's package archive and Rust 1.88; changes nothing outside a temporary folder, and listens on loopback port PORT.
set -eu
port=${PORT:-22953}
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

cat >Cargo.toml <<'END'
[package]
name = "finding"
edition = "2024"
[[bin]]
name = "finding"
path = "main.rs"
[dependencies]
redis = { version = "=1.8.6", features = ["connection-manager", "tokio-comp"] }
tokio = { version = "1", features = ["rt-multi-thread"] }
END
cat >main.rs <<'END'
use redis::{AsyncTypedCommands, Client, RedisResult};

fn main() -> RedisResult<()> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let client = Client::open(std::env::args().nth(1).unwrap())?;
        let mut consumer = client.get_connection_manager().await?;
        let mut producer = client.get_connection_manager().await?;
        let error = consumer.blpop("jobs", 30.0).await.unwrap_err();
        producer.rpush("jobs", &["first", "second"]).await?;
        let [_, item] = consumer.blpop("jobs", 30.0).await?.unwrap();
        println!("BLPOP: {error}; next BLPOP: {item}; left: {}", producer.llen("jobs").await?);
        Ok(())
    })
}
END
result=$(CARGO_HOME=${CARGO_HOME:-$here/cargo} cargo run -q "redis://127.0.0.1:$port")
echo "$result"
[ "$result" = "BLPOP: timed out; next BLPOP: second; left: 0" ]
