-- Finds out whether the servers of an HTTP/2 backend accept WebSockets over HTTP/2 (RFC 8441). Without TLS there
-- is no ALPN, so the only source is a server's SETTINGS frame. Servers are probed only while WebSockets arrive.

local RESULT_TTL, PROBE_TIMEOUT, TOTAL_TIMEOUT = 10, 1, 2 -- seconds
local SETTINGS, ENABLE_CONNECT_PROTOCOL = 4, 8
local PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" .. string.pack(">I3BBI4", 0, SETTINGS, 0, 0)
local PROXY_HEADERS = { v1 = "PROXY UNKNOWN\r\n", v2 = "\r\n\r\n\0\r\nQUIT\n\x20\0\0\0" }

-- results[backend][server] is { version, expires }.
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

-- Probes a server, and reports whether it answered.
local function probe(server, timeout)
  local socket, result, start, version = core.tcp(), server.result, now(), nil
  if result.version then -- concurrent requests use the previous result
    result.expires = start + RESULT_TTL
  end
  socket:settimeout(timeout)
  if socket:connect(server.address) and socket:send(server.greeting) then
    version = read_version(socket)
  end
  socket:close()
  -- After a failure, the delay grows with the time that it cost: a refused connection is retried immediately.
  result.version, result.expires = version or result.version, now() + RESULT_TTL * (version and 1 or math.min(1, now() - start))
  return version ~= nil
end

local function parse_servers(backend, list, proxy_protocol)
  local previous, current, servers = results[backend] or {}, {}, {}
  local greeting = (PROXY_HEADERS[proxy_protocol] or "") .. PREFACE
  for name, address, weight in list:gmatch("([^+/]+)/([^+/]+)/(%d+)") do
    current[name] = previous[name] or { expires = 0 }
    table.insert(servers, { name = name, address = address, weight = tonumber(weight), greeting = greeting, result = current[name] })
  end
  results[backend] = current
  return servers
end

-- Returns the servers whose version is known, after renewing expired results.
local function known_servers(servers)
  local deadline, known = now() + TOTAL_TIMEOUT, {}
  for _, server in ipairs(servers) do
    if server.result.expires <= now() and now() < deadline then
      probe(server, PROBE_TIMEOUT)
    end
    if server.result.version then
      table.insert(known, server)
    end
  end
  return known
end

-- Returns the first server that answers, with growing timeouts. It gives up once all fail without a timeout, or the
-- list is outdated.
local function await_server(servers, deadline, outdated)
  local timeout = TOTAL_TIMEOUT
  repeat
    local start = now()
    timeout = 2 * timeout
    for _, server in ipairs(servers) do
      local left = deadline - now()
      if left > 0 and not outdated() and probe(server, math.min(timeout, left)) then
        return server
      end
    end
  until now() - start < PROBE_TIMEOUT
end

-- Returns the index of the server that a sticky cookie names, or else a random one by weight.
local function choose(txn, servers, cookie)
  local sticky, total, chosen = cookie ~= "" and txn.f:req_cook(cookie), 0, nil
  for i, server in ipairs(servers) do
    if server.name == sticky then
      return i
    end
    total = total + server.weight
    if txn.f:rand(total) < server.weight then
      chosen = i
    end
  end
  return chosen
end

-- Returns a server that is up and answers now, or else the first choice. This takes the place of a redispatch.
local function choose_live(txn, backend, servers, cookie, deadline)
  local first
  repeat
    local server = table.remove(servers, choose(txn, servers, cookie))
    local name = backend .. (server.result.version == "h1" and "_h1/" or "/") .. server.name
    local _, up = pcall(txn.f.srv_is_up, txn.f, name) -- fails for a server that is about to be added
    if (up == true or up == 1) and probe(server, PROBE_TIMEOUT) then
      return server
    end
    first = first or server
  until #servers == 0 or now() >= deadline
  return first
end

-- Sets txn.websocket to "h1" or "h2", or to "unknown" for a standby instance that does not answer. If the servers
-- may differ, it also sets txn.websocket_server.
local function select_version(txn, backend, settings, outdated)
  local proxy_protocol, cookie, timeout_ms, list = settings:match("^(.-):(.-):(%d+)(%+.*)")
  if not list then
    return
  end
  local servers, standby = parse_servers(backend, list, proxy_protocol), txn:get_var("proc.standby_" .. backend)
  local deadline = now() + tonumber(timeout_ms) / 1000
  local known = known_servers(servers)
  if #known == 0 and (standby == true or standby == 1) then
    txn:set_var("txn.websocket", "unknown")
    return
  end
  local chosen = known[1] or await_server(servers, deadline, outdated)
  if not chosen then
    return
  end
  for _, server in ipairs(servers) do
    if server.result.version ~= chosen.result.version then
      chosen = #known > 1 and choose_live(txn, backend, known, cookie, deadline) or chosen
      txn:set_var("txn.websocket_server", chosen.name)
      break
    end
  end
  txn:set_var("txn.websocket", chosen.result.version)
end

-- During a slow probe, the backend may get other servers or even another route. "unknown" then routes the request again.
core.register_action("websocket", { "http-req" }, function(txn)
  local backend, start = txn:get_var("txn.route"), now()
  local settings = txn:get_var("proc.probe_" .. backend)
  local function outdated()
    return now() - start >= PROBE_TIMEOUT and txn:get_var("proc.probe_" .. backend) ~= settings
  end
  select_version(txn, backend, settings or "", outdated)
  if outdated() then
    txn:set_var("txn.websocket", "unknown")
  end
end)
