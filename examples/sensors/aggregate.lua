-- Adds new samples to per-minute aggregates, and trims the raw ones (docs/how-to/devices.md).
--
--   KEYS[1]  a stream whose entries have a number in the field "v"
--   KEYS[2]  a hash from each minute, in Unix seconds, to "count sum minimum maximum"
--   ARGV[1]  the seconds of raw samples to keep
--
-- Returns the number of samples that it has read. Call it again until that is 0. The script is one
-- transaction, so a repeated or interrupted call counts no sample twice.
local stream, minutes = KEYS[1], KEYS[2]
local position = redis.call('HGET', minutes, 'position') or '0-0'
local entries = redis.call('XRANGE', stream, '(' .. position, '+', 'COUNT', 1000)

local function add(minute, v)
  local old = redis.call('HGET', minutes, minute) or string.format('0 0 %.17g %.17g', v, v)
  local count, sum, low, high = old:match('(%S+) (%S+) (%S+) (%S+)')
  redis.call('HSET', minutes, minute,
             string.format('%d %.15g %.15g %.15g', count + 1, sum + v, math.min(low, v), math.max(high, v)))
end

for _, entry in ipairs(entries) do
  position = entry[1]
  for i = 1, #entry[2], 2 do
    local v = entry[2][i] == 'v' and tonumber(entry[2][i + 1])
    if v then add(math.floor(position:match('%d+') / 60000) * 60, v) end
  end
end

if #entries > 0 then
  redis.call('HSET', minutes, 'position', position)
  redis.call('XTRIM', stream, 'MINID', math.max(0, position:match('%d+') - ARGV[1] * 1000))
end
return #entries
