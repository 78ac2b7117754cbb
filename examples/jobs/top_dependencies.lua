-- Finds the ten packages that most other packages depend on. The demo loads hashes pkg:NAME with a
-- field `Depends`, such as "libc6 (>= 2.36), libfoo | libbar". Every alternative counts as a
-- dependency, and each name counts once per package.
--   synod job run examples/jobs/top_dependencies.lua --match 'pkg:*' --partitions 1
-- With one partition, a single reduce task sees all names. Result rows are sorted by key, so each
-- key starts with the rank.
function map(key, package, emit)
  local seen = {}
  for name in (package.Depends or ""):gmatch("([%w.+-]+)[^,|]*") do
    if not seen[name] then
      seen[name] = true
      emit("all", name)
    end
  end
end

function reduce(key, names, emit)
  local count, order = {}, {}
  for name in names do
    if not count[name] then order[#order + 1] = name end
    count[name] = (count[name] or 0) + 1
  end
  table.sort(order, function(a, b)
    if count[a] ~= count[b] then return count[a] > count[b] end
    return a < b
  end)
  for i = 1, math.min(10, #order) do emit(("%2d %s"):format(i, order[i]), count[order[i]]) end
end
