-- Estimates pi by the Monte Carlo method. The job reads no keys; each task samples a million points.
--   JOB SUBMIT pi TASKS 64 LUA "$(cat monte_carlo_pi.lua)" RETURN
-- math.random is seeded with the task number, so tasks differ and a retried task repeats its points.
-- Tasks emit integer counts, because a sum of fractions would depend on the order of addition.
local throws = 1000000

function task(i, n, emit)
  local hits = 0
  for _ = 1, throws do
    local x, y = math.random(), math.random()
    if x * x + y * y <= 1 then hits = hits + 1 end
  end
  emit("pi", hits)
end

function reduce(key, values, emit)
  local sum, n = 0, 0
  for hits in values do sum, n = sum + hits, n + 1 end
  emit(key, sum / (n * throws) * 4)
end
