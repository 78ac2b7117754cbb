#!lua name=locks
-- Locks with fencing tokens, and leader election. Load the library with:
--   redis-cli -x FUNCTION LOAD < examples/locks.lua
--
--   FCALL lock 1 NAME OWNER MS   Acquires or renews the lock for MS milliseconds and returns its
--                                token. Returns nil if another owner holds the lock.
--   FCALL unlock 1 NAME TOKEN    Releases the lock and returns 1. Returns 0 if the token's lock has
--                                already expired or been released.
--   FCALL_RO holder 1 NAME       Returns the owner and the token, or nil if the lock is free.
--
-- Each new token is greater than all earlier ones, even after a failure or a restore. A holder can
-- be paused past its expiry, so the protected resource should reject any token lower than the
-- highest that it has seen (Kleppmann, "How to do distributed locking", 2016).
--
-- These locks exclude those of docs/how-to/libraries.md, which also wait and renew.
--
-- To elect a leader, every candidate calls `lock` every MS/3 milliseconds. The candidate that
-- receives a token is the leader, and the token is its term.

redis.register_function('lock', function(keys, args)
    local name, owner, ms = keys[1], args[1], tonumber(args[2])
    if not (name and ms and ms > 0) then return redis.error_reply('ERR FCALL lock 1 NAME OWNER MS') end
    local holder = redis.call('HGET', name, 'owner')
    if holder and holder ~= owner then return false end
    redis.call('HSETEX', name, 'PX', ms, 'FIELDS', 1, 'owner', owner)
    local last = tonumber(redis.call('HGET', name, 'token') or 0)
    if holder then return last end
    -- A token is at least the time in microseconds, so it also grows if the key is lost.
    local now_ms = redis.call('HPEXPIRETIME', name, 'FIELDS', 1, 'owner')[1] - ms
    return redis.call('HINCRBY', name, 'token', math.max(1, now_ms * 1000 - last))
end)

redis.register_function('unlock', function(keys, args)
    return redis.call('HGET', keys[1], 'token') == args[1] and redis.call('HDEL', keys[1], 'owner') or 0
end)

redis.register_function{function_name = 'holder', flags = {'no-writes'}, callback = function(keys)
    local held = redis.call('HMGET', keys[1], 'owner', 'token')
    return held[1] and {held[1], tonumber(held[2])}
end}
