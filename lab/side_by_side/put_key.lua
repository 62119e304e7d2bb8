-- For wrk: puts random keys through etcd's JSON gateway. Eight digits are valid base64.
function init(args)
  keys = tonumber(args[1])
end

function request()
  local body = '{"key": "%08d", "value": "YSB2YWx1ZSBvZiAyNCBjaGFyYWN0ZXJz"}'
  return wrk.format("POST", "/v3/kv/put", nil, body:format(math.random(keys)))
end

function done(summary, latency)
  local succeeded = summary.requests - summary.errors.status
  print(("succeeded %d p99 %d"):format(succeeded, latency:percentile(99)))
end
