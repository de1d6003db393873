-- For wrk: requests for random rows. The arguments are a format for the path, and the number of keys.
local requests, position = {}, 0

function init(arguments)
  for index = 1, 20000 do
    requests[index] = wrk.format("GET", string.format(arguments[1], math.random(tonumber(arguments[2])) - 1))
  end
end

function request()
  position = position % #requests + 1
  return requests[position]
end
