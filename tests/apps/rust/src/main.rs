//! Counts with the default settings of redis-rs. tests/real/compiled_apps.py describes the
//! arguments, input and output.
use redis::{Client, Commands, Connection, RedisResult, Script};
use std::collections::HashMap;
use std::sync::mpsc::{Sender, channel};

const PIPELINE_WRITES: i64 = 50;

/// Adds 1 to the key and returns the new value.
type Call = fn(&mut Connection, &str) -> RedisResult<i64>;

fn plain(db: &mut Connection, key: &str) -> RedisResult<i64> {
    db.incr(key, 1)
}

fn script(db: &mut Connection, key: &str) -> RedisResult<i64> {
    Script::new("return redis.call('INCR', KEYS[1])")
        .key(key)
        .invoke(db)
}

fn multi(db: &mut Connection, key: &str) -> RedisResult<i64> {
    let (debit, credit): (i64, i64) = redis::pipe()
        .atomic()
        .decr(format!("from:{key}"), 1)
        .incr(key, 1)
        .query(db)?;
    assert_eq!(credit, -debit);
    Ok(credit)
}

fn pipeline(db: &mut Connection, key: &str) -> RedisResult<i64> {
    let mut pipe = redis::pipe();
    for _ in 0..PIPELINE_WRITES {
        pipe.incr(format!("steps:{key}"), 1);
    }
    let mut values: Vec<i64> = pipe.incr(key, 1).query(db)?;
    let n = values.pop().unwrap();
    assert_eq!(
        values,
        Vec::from_iter((n - 1) * PIPELINE_WRITES + 1..=n * PIPELINE_WRITES)
    );
    Ok(n)
}

fn watch(db: &mut Connection, key: &str) -> RedisResult<i64> {
    let (n,) = redis::transaction(db, &[key], |db, pipe| {
        let value: Option<i64> = db.get(key)?;
        pipe.set(key, value.unwrap_or(0) + 1)
            .ignore()
            .get(key)
            .query(db)
    })?;
    Ok(n)
}

fn start_worker(
    kind: &'static str,
    mut call: impl FnMut(&str) -> RedisResult<i64> + Send + 'static,
) -> Sender<String> {
    let (sender, keys) = channel::<String>();
    std::thread::spawn(move || {
        for key in keys {
            match call(&key) {
                Ok(n) => println!("{kind} {n}"),
                Err(error) => println!("{kind} error {:?}", error.to_string()),
            }
        }
    });
    sender
}

/// A synchronous connection never reconnects, so it is replaced after an error, as in a pool.
fn with_connection(client: Client, call: Call) -> impl FnMut(&str) -> RedisResult<i64> {
    let mut idle = None;
    move |key| {
        let mut db = idle.take().map_or_else(|| client.get_connection(), Ok)?;
        let n = call(&mut db, key)?;
        idle = Some(db);
        Ok(n)
    }
}

fn main() -> RedisResult<()> {
    let client = Client::open(format!(
        "redis://127.0.0.1:{}",
        std::env::args().nth(2).unwrap()
    ))?;
    let calls: [(_, Call); 5] = [
        ("plain", plain),
        ("script", script),
        ("multi", multi),
        ("pipeline", pipeline),
        ("watch", watch),
    ];
    let mut workers = HashMap::from(calls.map(|(kind, call)| {
        (
            kind,
            start_worker(kind, with_connection(client.clone(), call)),
        )
    }));

    let runtime = tokio::runtime::Runtime::new()?;
    let mut manager = runtime.block_on(client.get_connection_manager())?;
    let increment =
        move |key: &str| runtime.block_on(redis::cmd("INCR").arg(key).query_async(&mut manager));
    workers.insert("async", start_worker("async", increment));

    println!("{}", Vec::from_iter(workers.keys().copied()).join(" "));
    for line in std::io::stdin().lines() {
        let line = line?;
        let (kind, key) = line.split_once(' ').unwrap();
        workers[kind].send(key.to_string()).unwrap();
    }
    Ok(())
}
