"""A script that returns the contents of its keys in a form that synod and a real server must agree
on. With the argument "all", it includes the details that only Redis 8.8 reports like synod; with
"fields", it includes the expiry of hash fields. A set or hash is sorted only if the server may
keep it in a hash table, or if a field expires. The second argument is the present time in
milliseconds. Expiries are rounded relative to it, so that the result does not depend on the moment
at which each server runs the script.
"""

CONTENTS = b"""
local function sorted(t, has_order)
    for _, x in ipairs(t) do has_order = has_order and #x < 64 end
    if #t > 128 or not has_order then table.sort(t) end
    return t
end
local function text(t)
    if type(t) ~= 'table' then return tostring(t) end
    local parts = {}
    for i, x in ipairs(t) do parts[i] = text(x) end
    return '[' .. table.concat(parts, ' ') .. ']'
end
local function coarse(ms) return ms < 0 and ms or math.floor((ms - ARGV[2]) / 1e6 + 0.25) end
local function groups(k)
    local all = redis.call('xinfo', 'groups', k)
    for _, g in ipairs(all) do
        if ARGV[1] ~= 'all' then g[4], g[10], g[12] = '', '', '' end -- consumers, entries-read and lag
        g[13] = redis.call('xpending', k, g[2], '-', '+', 100)
        for _, p in ipairs(g[13]) do p[3] = p[3] < 0 and -1 or p[3] > 400000 end
    end
    return all
end
local function counters(k)
    local info = redis.call('xinfo', 'stream', k)
    return {unpack(info, 7, ARGV[1] == 'all' and 26 or 12)}
end
local read = {
    none = function(k) return '' end,
    string = function(k)
        local s = redis.call('getrange', k, 0, 99)
        local count = s:sub(1, 4) == 'HYLL' and redis.pcall('pfcount', k)
        return type(count) == 'number' and count or {redis.call('strlen', k), redis.call('bitcount', k), s, redis.call('getrange', k, -99, -1)}
    end,
    list = function(k) return redis.call('lrange', k, 0, -1) end,
    set = function(k) return sorted(redis.call('smembers', k), ARGV[1] ~= '') end,
    hash = function(k)
        local all, pairs, has_order = redis.call('hgetall', k), {}, ARGV[1] ~= 'fields'
        for i = 1, #all, 2 do
            local ms = ARGV[1] ~= '' and redis.call('hpexpiretime', k, 'fields', 1, all[i])[1] or -1
            pairs[#pairs + 1] = all[i] .. '=' .. all[i + 1] .. '/' .. coarse(ms)
            has_order = has_order and ms < 0
        end
        return sorted(pairs, has_order)
    end,
    zset = function(k)
        local all = redis.call('zrange', k, 0, -1, 'withscores')
        for i = 2, #all, 2 do all[i] = string.format('%.17g', all[i] + 0) end
        return all
    end,
    stream = function(k) return {redis.call('xrange', k, '-', '+'), counters(k), groups(k)} end,
    ['MBbloom--'] = function(k) return {redis.call('bf.debug', k), redis.sha1hex(redis.call('bf.scandump', k, 1)[2])} end,
    ['ReJSON-RL'] = function(k) return redis.sha1hex(redis.call('json.get', k)) end,
}
local all = {}
for i, k in ipairs(KEYS) do
    local kind = redis.call('type', k).ok
    all[i] = text({kind, coarse(redis.call('pexpiretime', k)), read[kind](k)})
end
return all
"""
