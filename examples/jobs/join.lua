-- Joins the hashes order:N {user, sum} and user:N {id, name} on the user id, and emits each order
-- with its customer's name.
--   JOB SUBMIT joined MAP LUA "$(cat join.lua)" MATCH *:* TYPE hash INTO bill:
-- Values reach reduce in any order, so it buffers a user's orders until it has read all rows.
function map(key, row, emit)
  if key:sub(1, 6) == "order:" then
    emit(row.user, "o" .. key:sub(7) .. "=" .. row.sum)
  elseif key:sub(1, 5) == "user:" then
    emit(row.id, "u" .. row.name)
  end
end

function reduce(id, rows, emit)
  local name, waiting = nil, {}
  for row in rows do
    local kind, rest = row:sub(1, 1), row:sub(2)
    if kind == "u" then name = rest else waiting[#waiting + 1] = rest end
  end
  if not name then return end
  for _, order in ipairs(waiting) do
    local number, sum = order:match("^(.-)=(.*)$")
    emit(number, name .. " owes " .. sum)
  end
end
