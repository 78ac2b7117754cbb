#!lua name=locks
-- Locks with fencing tokens, and leader election: redis-cli -x FUNCTION LOAD < examples/locks.lua
--
--   FCALL lock 1 NAME OWNER MS     the token, if it was free or is OWNER's, who has it for MS from now; else nil
--   FCALL unlock 1 NAME TOKEN      1; or 0, if that token's time was over
--   FCALL_RO holder 1 NAME         owner and token, or nil
--
-- A token is greater than all before it, whichever nodes have died. Whatever the lock guards should refuse a token below the greatest
-- that it has seen: a holder may have been paused beyond its time (Kleppmann, "How to do distributed locking", 2016).
-- To elect a leader, all candidates call `lock` every third of MS; who gets a token leads, and the token is its term.

redis.register_function('lock', function(keys, args)
    local name, owner, ms = keys[1], args[1], tonumber(args[2])
    if not (name and ms and ms > 0) then return redis.error_reply('ERR FCALL lock 1 NAME OWNER MS') end
    local holder = redis.call('HGET', name, 'owner')
    if holder and holder ~= owner then return false end
    redis.call('HSETEX', name, 'PX', ms, 'FIELDS', 1, 'owner', owner)
    return redis.call('HINCRBY', name, 'token', holder and 0 or 1)
end)

redis.register_function('unlock', function(keys, args)
    return redis.call('HGET', keys[1], 'token') == args[1] and redis.call('HDEL', keys[1], 'owner') or 0
end)

redis.register_function{function_name = 'holder', flags = {'no-writes'}, callback = function(keys)
    local held = redis.call('HMGET', keys[1], 'owner', 'token')
    return held[1] and {held[1], tonumber(held[2])}
end}
