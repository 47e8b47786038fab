-- Finds out whether the servers of an HTTP/2 backend accept WebSockets over HTTP/2 (RFC 8441). Without TLS there
-- is no ALPN, so the only source is a server's SETTINGS frame. Servers are probed only while WebSockets arrive.

local RESULT_TTL, PROBE_TIMEOUT, TOTAL_TIMEOUT = 10, 1, 2 -- seconds
local SETTINGS, ENABLE_CONNECT_PROTOCOL = 4, 8
local PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" .. string.pack(">I3BBI4", 0, SETTINGS, 0, 0)
local PROXY_HEADERS = { v1 = "PROXY UNKNOWN\r\n", v2 = "\r\n\r\n\0\r\nQUIT\n\x20\0\0\0" }

-- results[backend][server] is { version, expires, standby }.
local results = {}

local function now()
  local t = core.now()
  return t.sec + t.usec / 1e6
end

-- Returns "h2" or "h1", or nil if the server does not answer.
local function read_version(socket)
  local header = socket:receive(9)
  if not header or #header < 9 then
    return nil
  end
  local length, kind = string.unpack(">I3B", header)
  if kind ~= SETTINGS or length == 0 or length > 1024 then
    return "h1"
  end
  local settings = socket:receive(length)
  if not settings then
    return nil
  end
  for i = 1, #settings - 5, 6 do
    local id, value = string.unpack(">I2I4", settings, i)
    if id == ENABLE_CONNECT_PROTOCOL and value == 1 then
      return "h2"
    end
  end
  return "h1"
end

local function probe(address, proxy_protocol)
  local socket = core.tcp()
  socket:settimeout(PROBE_TIMEOUT)
  local version
  if socket:connect(address) and socket:send((PROXY_HEADERS[proxy_protocol] or "") .. PREFACE) then
    version = read_version(socket)
  end
  socket:close()
  return version
end

-- Returns the servers whose version is known. list has the form of Backend.probeList.
local function known_servers(backend, list, proxy_protocol, standby)
  local previous, current, servers = results[backend] or {}, {}, {}
  for name, address, weight in list:gmatch("([^+/]+)/([^+/]+)/(%d+)") do
    current[name] = previous[name] or { expires = 0 }
    table.insert(servers, { name = name, address = address, weight = tonumber(weight), result = current[name] })
  end
  results[backend] = current
  local deadline, known = now() + TOTAL_TIMEOUT, {}
  for _, server in ipairs(servers) do
    local result, start = server.result, now()
    -- A standby instance may have been woken since the last probe.
    if (result.expires <= start or result.standby and not standby) and start < deadline then
      result.standby = standby
      if result.version then -- concurrent requests use the previous result
        result.expires = start + RESULT_TTL
      end
      local version = probe(server.address, proxy_protocol)
      -- After a failure, the delay grows with the time that it cost: a refused connection is retried immediately.
      result.version, result.expires = version or result.version, now() + (version and RESULT_TTL or 10 * (now() - start))
    end
    if result.version then
      table.insert(known, server)
    end
  end
  return known, #servers
end

-- Returns the server that a sticky cookie names, or else a random one by weight.
local function choose(txn, servers, cookie)
  local sticky, total, chosen = cookie ~= "-" and txn.f:req_cook(cookie), 0, nil
  for _, server in ipairs(servers) do
    if server.name == sticky then
      return server
    end
    total = total + server.weight
    if txn.f:rand(total) < server.weight then
      chosen = server
    end
  end
  return chosen
end

-- Sets txn.websocket to "h1", "h2" or "unknown". If the servers differ, it also sets txn.websocket_server.
core.register_action("websocket", { "http-req" }, function(txn, backend, proxy_protocol, cookie)
  local list, standby = txn:get_var("proc.probe_" .. backend), txn:get_var("proc.standby_" .. backend)
  local servers, listed = known_servers(backend, list, proxy_protocol, standby == true or standby == 1)
  local chosen = choose(txn, servers, cookie)
  txn:set_var("txn.websocket", chosen and chosen.result.version or listed > 0 and "unknown" or "h2")
  for _, server in ipairs(servers) do
    if server.result.version ~= chosen.result.version then
      txn:set_var("txn.websocket_server", chosen.name)
      return
    end
  end
end, 3)
