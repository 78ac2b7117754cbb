#!/bin/sh
# The client-side cache of redis-rs 1.6.0 ignores the invalidation of all keys, which Redis sends after FLUSHALL. The server then no longer tracks the key, so
# the client also misses later writes, and keeps returning the deleted value.
#
# Output seen on 2027-01-02, with Redis 7.0.15:
#   server: new; cached client: old
#
# Needs Debian 12's package archive and Rust 1.88; changes nothing outside a temporary folder, and listens on loopback port PORT.
. "$(dirname "$0")/harness.sh"
port=${PORT:-22954}
get_redis_7
start root/usr/bin/redis-server --port "$port"

cat >Cargo.toml <<'END'
[package]
name = "finding"
edition = "2024"
[[bin]]
name = "finding"
path = "main.rs"
[dependencies]
redis = { version = "=1.6.0", features = ["cache-aio", "tokio-comp"] }
tokio = { version = "1", features = ["rt-multi-thread"] }
END
cat >main.rs <<'END'
use redis::{AsyncConnectionConfig, AsyncTypedCommands, Client, RedisResult};

fn main() -> RedisResult<()> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let client = Client::open(std::env::args().nth(1).unwrap())?;
        let config = AsyncConnectionConfig::new().set_cache_config(Default::default());
        let mut cached = client.get_multiplexed_async_connection_with_config(&config).await?;
        let mut writer = client.get_multiplexed_async_connection().await?;
        writer.set("key", "old").await?;
        cached.get("key").await?;
        writer.flushall().await?;
        writer.set("key", "new").await?;
        cached.ping().await?; // all invalidations have now arrived
        println!("server: {}; cached client: {}", writer.get("key").await?.unwrap(), cached.get("key").await?.unwrap());
        Ok(())
    })
}
END
result=$(CARGO_HOME=${CARGO_HOME:-$here/cargo} cargo run -q "redis://127.0.0.1:$port/?protocol=resp3")
echo "$result"
[ "$result" = "server: new; cached client: old" ]
