-- The global log is the agent's wake socket. HAProxy does not copy debug messages to stderr.
core.register_action("wake", { "http-req", "tcp-req" }, function()
  core.log(core.debug, "wake")
end)

local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

-- The second condition is Backend.awaitsWakeUp.
local function unavailable(txn, backend)
  local standby = txn:get_var("proc.standby_" .. backend)
  return txn.f:nbsrv(backend) == 0 or txn:get_var("txn.websocket") == "unknown" and (standby == true or standby == 1)
end

-- Waits until the backend has a server, the worker is stopping, or the timeout has passed.
core.register_action("hold", { "http-req", "tcp-req" }, function(txn, backend, timeout_ms, interval_ms)
  local deadline = now_ms() + tonumber(timeout_ms)
  while unavailable(txn, backend) and now_ms() < deadline do
    local stopping = txn.f:stopping()
    if stopping == true or stopping == 1 then
      return
    end
    core.msleep(tonumber(interval_ms))
  end
end, 3)
