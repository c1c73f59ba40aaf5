/**
 * Decides atomically what happens to one key in Fencepost. A repeated or late call does no harm: it
 * only creates a missing key, raises a counter or lengthens a lease.
 *
 * It leaves a record (KWRITE) of each key and of each counter in a hash, in the same step. A key or
 * field that has a record is never created again. The record contains the highest counter or expiry
 * that an import has seen in Fencepost. If that is now lower, the import leaves it so.
 *
 * KEYS: the key; its record; for a hash without an expiry, the record of each field of the chunk;
 * and for a collection of several chunks, its draft. If the user may not access the records, the
 * key stands in for each of them.
 * ARGV: the mode, the type, the time to live or -1, the number of elements, the index of this
 * chunk's first element, and the chunk.
 *
 *   write     creates a missing key from the chunk, or adds the chunk to the draft and renames
 *             the complete draft. Merges the chunk into an existing key
 *   merge     only merges: for the later chunks of a key that existed
 *   dry-run   changes nothing
 *
 * The reply is an outcome or a reason to skip the key, and a detail. In addition, `staged` asks for
 * the next chunk, and `appeared` means that the key was created while the draft was written. `kept`
 * is a conflict after which the other chunks must still be merged. `unrecorded` precedes the reply
 * if the user lacks a permission for records.
 */
export const mergeScript = `
local key, record = KEYS[1], KEYS[2]
local mode, kind, ttl, count, offset = ARGV[1], ARGV[2], ARGV[3], ARGV[4] + 0, ARGV[5] + 0
local first, expires = 6, ttl ~= '-1'
local step = (kind == 'hash' or kind == 'zset') and 2 or 1
local isLast = offset + (#ARGV - first + 1) / step == count
local sizeCommand = ({hash = 'HLEN', list = 'LLEN', set = 'SCARD', zset = 'ZCARD'})[kind]
local fieldCount = kind == 'hash' and not expires and (#ARGV - first + 1) / 2 or 0
local draft = KEYS[3 + fieldCount]

local may = redis.acl_check_cmd
local mayRecall = record ~= key and may('KREAD', record) and may('PEXPIRETIME', key)
local mayRemember = mayRecall and may('KWRITE', record, '')

local function recordAt(at)
  return kind == 'hash' and KEYS[3 + (at - first) / 2] or record
end

local function recall(name) return mayRecall and redis.call('KREAD', name) end

local function remember(name, text)
  if mayRemember and mode ~= 'dry-run' then redis.call('KWRITE', name, text) end
end

-- Log time and the wall clock drift apart, so a recorded expiry is precise to a second.
local function expiry() return mayRecall and redis.call('PEXPIRETIME', key) or -1 end
local function rememberExpiry() remember(record, string.format('@%.0f', expiry() - 1000)) end

-- Lua's numbers are exact only up to 2^53, so counters are compared as text.
local function isLess(a, b)
  local isNegative = a:sub(1, 1) == '-'
  if isNegative ~= (b:sub(1, 1) == '-') then return isNegative end
  if isNegative then a, b = b, a end
  return #a < #b or (#a == #b and a < b)
end

local function isCounter(text)
  if expires or not (text == '0' or text:find('^%-?[1-9]%d*$')) then return false end
  return not isLess('9223372036854775807', text) and not isLess(text, '-9223372036854775808')
end

-- A lock without an expiry can store a number, such as a process id. SETNX also creates counters,
-- but at 0. A lock that GETSET has taken over stores its deadline in seconds or ms.
local function isLock(text)
  if text ~= '0' and redis.call('KGET', key, 'ACQUIRED') then return true end
  local now, day = redis.call('TIME')[1], 86400
  return math.abs(text - now) < day or math.abs(text / 1000 - now) < day
end

local function add(name)
  for at = first, first + 2 * fieldCount - 1, 2 do
    if isCounter(ARGV[at + 1]) then remember(recordAt(at), ARGV[at + 1]) end
  end
  if kind == 'zset' then
    for at = first, #ARGV, 2 do ARGV[at], ARGV[at + 1] = ARGV[at + 1], ARGV[at] end
  end
  local command = ({hash = 'HSET', list = 'RPUSH', set = 'SADD', zset = 'ZADD'})[kind]
  redis.call(command, name, unpack(ARGV, first))
end

local function hasOnlyCounters()
  for at = first + 1, #ARGV, 2 do
    if not isCounter(ARGV[at]) then return false end
  end
  return kind == 'hash'
end

-- An increment marks a hash as a counter. It also removes the expiry that max-ttl gives new keys.
local function keepForever()
  if hasOnlyCounters() and may('HINCRBY', key, '', 0) then
    redis.call('HINCRBY', key, ARGV[first], 0)
  end
  if redis.call('PTTL', key) == -1 then return true end
  local fields = kind == 'hash' and redis.call('HGETALL', key) or {}
  for at = 1, #fields, 2 do
    if isCounter(fields[at + 1]) then
      redis.call('HINCRBY', key, fields[at], 0)
      break
    end
  end
  return redis.call('PTTL', key) == -1
end

local function create()
  -- An error doesn't undo earlier changes, so provoke it while the key is still missing.
  if expires then redis.call('PEXPIRE', key, ttl) else redis.call('PERSIST', key) end
  remember(record, '')
  if draft then
    redis.call('PEXPIRE', draft, 60000)
    local size = redis.call(sizeCommand, draft)
    if size < offset then return {'refused', 'its draft expired before it was complete'} end
    if size == offset then add(draft) end
    redis.call('PEXPIRE', draft, 60000)
    if not isLast then return {'staged'} end
    redis.call('RENAME', draft, key)
  elseif kind ~= 'string' then add(key)
  elseif isCounter(ARGV[first]) then redis.call('INCRBY', key, ARGV[first])
  elseif expires then redis.call('SET', key, ARGV[first], 'PX', ttl)
  else redis.call('SET', key, ARGV[first]) end
  if expires then
    if kind == 'string' or redis.call('PEXPIRE', key, ttl) == 1 then
      rememberExpiry()
      return {'copied'}
    end
  else
    if draft then redis.call('PERSIST', key) end
    if keepForever() then
      remember(record, kind == 'string' and isCounter(ARGV[first]) and ARGV[first] or '-')
      return {'copied'}
    end
  end
  redis.call('DEL', key)
  return {'refused', 'max-ttl or guard-locks would give it another expiry than in Redis'}
end

local function read(at)
  if kind == 'string' then return redis.call('GET', key), ARGV[at] end
  if kind == 'hash' then return redis.call('HGET', key, ARGV[at]), ARGV[at + 1] end
  if kind == 'list' then return redis.call('LINDEX', key, offset + at - first), ARGV[at] end
  if kind == 'set' then return redis.call('SISMEMBER', key, ARGV[at]), 1 end
  local score = redis.call('ZSCORE', key, ARGV[at])
  return score and tonumber(score), tonumber(ARGV[at + 1])
end

-- Returns whether a client has deleted or lowered a counter since an earlier import.
local function isLowered(name, own)
  local highest = recall(name)
  return highest and isCounter(highest) and (not own or isLess(own, highest))
end

local function merge(recorded)
  local left = redis.call('PTTL', key)
  if expires ~= (left >= 0) then
    return {'conflict', expires and 'it expires only in Redis' or 'it expires only in Fencepost'}
  end
  local differs = {'conflict', 'it has another value in Fencepost, and may be a held lock'}
  local hasCounters = not expires and (kind == 'string' or kind == 'hash')
  if sizeCommand and not hasCounters and redis.call(sizeCommand, key) ~= count then
    return differs
  end
  local highest, isKept = {}, false
  local raised, detail, isRelated = {}, nil, kind ~= 'hash' or offset > 0 or not isLast
  for at = first, #ARGV, step do
    local own, other = read(at)
    isRelated = isRelated or (own and isCounter(own))
    if hasCounters and isCounter(other) and (not own or isCounter(own)) then
      local isBehind = not own or isLess(own, other)
      if isLowered(recordAt(at), own) then isKept = isKept or isBehind
      elseif isBehind then
        if kind == 'string' and isLock(own) then return differs end
        raised[#raised + 1] = at
        highest[#highest + 1] = {recordAt(at), other}
        if kind == 'string' then detail = 'from ' .. own .. ' to ' .. other end
      else highest[#highest + 1] = {recordAt(at), own} end
    elseif own ~= other then return differs end
  end
  -- Hashes without a common counter may be reentrant locks with different owners.
  if #raised > 0 and not isRelated then return differs end
  for _, at in ipairs(mode == 'dry-run' and {} or raised) do
    if kind == 'hash' then redis.call('HSET', key, ARGV[at], ARGV[at + 1])
    else
      -- The increment shows the doctor that this is no lock whose owner is overwritten.
      redis.call('INCRBY', key, 0)
      redis.call('SET', key, ARGV[at], 'KEEPTTL')
    end
  end
  for _, each in ipairs(highest) do
    if recall(each[1]) ~= each[2] then remember(each[1], each[2]) end
  end
  if isKept then
    return {'kept', 'a counter was lowered or deleted in Fencepost after an earlier import'}
  end
  if #raised > 0 then return {'raised', detail} end
  if not expires or not isLast or left >= ttl + 0 then return {'unchanged'} end
  if recorded and recorded:sub(1, 1) == '@' and expiry() < recorded:sub(2) + 0 then
    return {'conflict', 'its expiry was shortened in Fencepost after an earlier import'}
  end
  if mode ~= 'dry-run' and redis.call('PEXPIRE', key, ttl) == 0 then
    return {'refused', 'guard-locks has withheld its extension'}
  end
  rememberExpiry()
  -- Each run takes another time to get here, which is no extension by the holder.
  return {ttl - left > 1000 and 'extended' or 'unchanged'}
end

local function decide()
  -- A script that misses a key and then creates it has acquired a lock. MEMORY USAGE is no miss.
  local isNewCounter = not expires and hasOnlyCounters() and may('MEMORY', 'USAGE', key)
    and not redis.call('MEMORY', 'USAGE', key)
  local found = isNewCounter and 'none' or redis.call('TYPE', key).ok
  local recorded = recall(record)
  if found == 'none' then
    if recorded then
      return {'conflict', 'it was deleted or has expired in Fencepost after an earlier import'}
    end
    if mode == 'write' then return create() end
    if mode == 'dry-run' then return {'copied'} end
    return {'changing', 'it was deleted in Fencepost while it was compared'}
  end
  if draft and offset > 0 then
    redis.call('DEL', draft)
    return {'appeared'}
  end
  if not recorded then
    if expiry() < 0 then remember(record, '-') else rememberExpiry() end
  end
  if found ~= kind then return {'conflict', 'it has the type ' .. found .. ' in Fencepost'} end
  return merge(recorded)
end

local reply = decide()
if not mayRemember then table.insert(reply, 1, 'unrecorded') end
return reply
`;
