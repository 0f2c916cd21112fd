-- Notes the token usage of an answer for Muster's access log. The answer streams through; nothing is buffered.
-- Quotes inside JSON strings are escaped, so a model's text can't look like a field. The largest number counts, and
-- so do the chunks after the last one, so fields that a server echoes from the request can only raise the client's bill.
local KINDS = {prompt = true, completion = true, input = true, output = true, total = true}

local function count(text, word, seen)
  local found, at = 0, math.max(1, seen - #word + 2)
  while true do
    at = text:find(word, at, true)
    if not at then return found end
    found, at = found + 1, at + #word
  end
end

function envoy_on_response(response)
  local function note(key, value) -- Envoy's objects are valid for one chunk only
    response:streamInfo():dynamicMetadata():set("muster.usage", key, value)
  end
  note("chunks", 0)
  local largest, tail, choices, deltas, covered = {}, "", 0, 0, 0
  for chunk in response:bodyChunks() do
    local text = tail .. chunk:getBytes(0, chunk:length())
    choices, deltas = choices + count(text, '"choices":', #tail), deltas + count(text, '"delta":', #tail)
    local chunks = math.max(choices, deltas)
    if text:find('_tokens"', 1, true) then
      for kind, digits in text:gmatch('"(%l+)_tokens"%s*:%s*(%d+)') do
        if KINDS[kind] then covered = chunks end
        if KINDS[kind] and tonumber(digits) > (largest[kind] or 0) then
          largest[kind] = tonumber(digits)
          note(kind, largest[kind])
        end
      end
    end
    -- At each chunk, because the script ends when the client hangs up.
    if chunks > 0 then
      note("chunks", chunks)
      note("later", chunks - covered)
    end
    tail = text:sub(-64)
  end
end
