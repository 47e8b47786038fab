-- Counts the gRPC calls whose trailers have one of the statuses in the filter's arguments. No rule runs after a
-- response's headers, and only the fetches for single blocks of a message can read trailers.
local Trailers = { id = "grpc_trailers", flags = filter.FLT_CFG_FL_HTX }
Trailers.__index = Trailers

local failures = {}
-- A block's descriptor takes 8 bytes of a buffer.
local max_blocks = 32768

function Trailers:new()
  return setmetatable({}, Trailers)
end

function Trailers:http_headers(txn, message)
  if message:is_resp() and txn.sf:res_fhdr("content-type"):sub(1, 16) == "application/grpc" and txn.sf:res_fhdr("grpc-status") == "" then
    filter.register_data_filter(self, message.channel)
  end
end

function Trailers:http_payload(txn)
  local fetch = txn.sf
  if self.done or fetch:internal_htx_blk_type("tail") ~= "HTX_BLK_EOT" then
    return
  end
  self.done = true
  for position = 0, max_blocks do
    local block = tostring(position)
    local kind = fetch:internal_htx_blk_type(block)
    if kind == "HTX_BLK_EOT" then
      return
    elseif kind == "HTX_BLK_TLR" and fetch:internal_htx_blk_hdrname(block) == "grpc-status" then
      if failures[fetch:internal_htx_blk_hdrval(block)] then
        fetch:sc_inc_gpc0(2)
      end
      return
    end
  end
end

core.register_filter("grpc_trailers", Trailers, function(class, statuses)
  for _, status in ipairs(statuses) do
    failures[status] = true
  end
  return class
end)
