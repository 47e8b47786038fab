-- The global log is the agent's wake socket. HAProxy does not copy debug messages to stderr.
core.register_action("wake", { "http-req", "tcp-req" }, function()
  core.log(core.debug, "wake")
end)

local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

local function is_true(value)
  return value == true or value == 1
end

-- A WebSocket also waits for a standby instance that was too slow to answer a probe.
local function unavailable(txn, backend)
  return txn.f:nbsrv(backend) == 0 or txn:get_var("txn.websocket") == "unknown" and is_true(txn:get_var("proc.standby_" .. backend))
end

-- Waits until the backend has a server, its route has been removed or the worker is stopping. After the timeout, it
-- sets txn.expired.
core.register_action("hold", { "http-req", "tcp-req" }, function(txn, backend, timeout_ms, interval_ms)
  local deadline = now_ms() + tonumber(timeout_ms)
  while unavailable(txn, backend) and not is_true(txn.f:stopping()) and not is_true(txn:get_var("proc.retired_" .. backend)) do
    if now_ms() >= deadline then
      txn:set_var("txn.expired", true)
      return
    end
    core.msleep(tonumber(interval_ms))
  end
end, 3)
