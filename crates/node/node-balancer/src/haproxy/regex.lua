-- Matches the regular expressions of L7 rules at a bounded cost.
--
-- HAProxy's own matching has no limit per request, and reports a match that PCRE2 has abandoned as a mismatch.
-- This file is the same for all balancers: expressions are arguments, and never code.

-- luacheck: read globals core Regex

---@alias Proof { exec: fun(self: Proof, text: string): boolean } | false
---@alias Proofs { match: Proof, mismatch: Proof }

-- The CPU time of one request after which no further match starts. The wall clock has no part in it.
local REQUEST_SECONDS = 0.05
-- The further time that it may spend on compiling. HAProxy's watchdog ends a process that is busy for two seconds.
local COMPILE_SECONDS = 0.4
-- One of PCRE2's steps may scan the whole text, so the product of steps and bytes is limited.
local STEP_BYTES = 1 << 28
-- Lengths are rounded up to a power of two, from this one, since each limit needs its own compilation.
local LENGTH_MIN = 512

-- HAProxy has one thread, which evaluates all rules of a request without a pause.
local deadline = 0
local deadline_max = 0
---@type table<string, table<integer, Proofs>>
local cache = {}

---@param hex string
---@return string
local function decode(hex)
  return (hex:gsub("..", function(byte) return string.char(tonumber(byte, 16)) end))
end

-- An assertion at the start of the text: PCRE2 would apply the limit to each starting position separately.
---@param assertion string
---@param hex string
---@param steps integer
---@return Proof
local function compile(assertion, hex, steps)
  local is_valid, regex = Regex.new("(*LIMIT_MATCH=" .. steps .. ")(?n)\\A(" .. assertion .. decode(hex) .. ")", true)
  return is_valid and regex
end

-- The expressions that prove a match and a mismatch, in a text of this length.
---@param hex string
---@param length integer
---@return Proofs
local function find_proofs(hex, length)
  local rounded = LENGTH_MIN
  while rounded < length do
    rounded = rounded * 2
  end
  local steps = STEP_BYTES // rounded
  local by_steps = cache[hex] or {}
  if not by_steps[steps] then
    local begun = os.clock()
    by_steps[steps] = { match = compile("?=", hex, steps), mismatch = compile("?!", hex, steps) }
    cache[hex] = by_steps
    -- The first request should get the same result as later ones.
    deadline = math.min(deadline + os.clock() - begun, deadline_max)
  end
  return by_steps[steps]
end

---@param regex Proof
---@param text string
---@return boolean
local function proves(regex, text)
  return regex and os.clock() < deadline and regex:exec(text)
end

---@return string
core.register_converters("begin_request", function()
  deadline = os.clock() + REQUEST_SECONDS
  deadline_max = deadline + COMPILE_SECONDS
  return "begun"
end)

-- Whether the expression matches at the start of the text: "match", "mismatch" or "undecided".
---@param text string
---@param hex string
---@return string
core.register_converters("match_regex", function(text, hex)
  if os.clock() >= deadline then
    -- Compiling would extend the deadline.
    return "undecided"
  end
  local proofs = find_proofs(hex, #text)
  if proves(proofs.mismatch, text) then
    return "mismatch"
  end
  return proves(proofs.match, text) and "match" or "undecided"
end)
