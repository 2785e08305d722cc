/**
 * The Lua script that commits a batch of requests on a Redis server. It follows the same rules as the other stores,
 * which have them in `core/commits/Apply.ts`.
 *
 * The script first checks the whole batch in local tables, and writes only at the end. So an error during the checks
 * changes nothing. Strings are compared byte by byte, because Lua's own `<` depends on the server's locale.
 *
 * In Lua it is slow to create a table or a function. So the batch is one flat list, and functions that few batches need
 * are created at their first use.
 */
import { cycleMillis, numbersPerMilli } from "@weft/domain/core/commits/Version"
import { makeRoomLua, refuseWhenFullLua } from "./luaFull.ts"
import { openLua } from "./luaOpen.ts"
import { rangesLua } from "./luaRanges.ts"
import { writeLua } from "./luaWrite.ts"

/**
 * `ARGUMENT` is the decoded argument of the script. ARGUMENT[6] is the batch: { outcomes that a client keeps, maximum
 * number of clients, recentCommits, recentBytes, deleteRangeKeys, stamp, endBytes, keyBytes, number of requests, ... }.
 * Then come the requests, as `commitCodec.ts` writes them.
 *
 * The reply to a request is one of these:
 * - a version: committed
 * - `false`: the client found the request invalid
 * - { 1, ... }: conflict
 * - { 2, ... }: too old
 * - { 3, ... }: refused after a look at the stored cells, for example because a cell is not a counter
 * - { 4, version, { { key, value, ... }, ... } }: committed, with what each take has moved
 */
export const commitScriptText = `${openLua}${makeRoomLua}${String.raw`
local BATCH = ARGUMENT[6]
local WINDOW, MAX_CLIENTS, RECENT_COMMITS, RECENT_BYTES, MAX_DELETED = BATCH[1], BATCH[2], BATCH[3], BATCH[4], BATCH[5]
local STAMP, END_BYTES, KEY_BYTES = BATCH[6], BATCH[7], BATCH[8]
local versionBefore, versionWatermark, kept, usesBefore, halfVersion, bytes = 0, 0, 0, 0, 0, 0
local history = ARGUMENT[5]
-- The store keeps the commits after version "kept". Whenever "bytes" reaches half of RECENT_BYTES, it forgets those up to
-- "halfVersion", which is the version at which this happened before.
-- The client that was used last. While no other one is used, the order of clients stays as it is.
local latestClient, isReordered = nil, false
if meta then versionWatermark, usesBefore, latestClient = meta[4], meta[6], meta[9] end
if isNewHistory then
  local top = max(meta and meta[3] or 0, seenVersion)
  -- As Version.nextEpoch. A new store takes its number from the clock, too: the server may have lost an earlier one.
  versionBefore = math.fmod(now, ${cycleMillis}) * ${numbersPerMilli}
  if meta or top > 0 then versionBefore = versionBefore + (floor(top / EPOCH) + 1) * EPOCH end
  if versionBefore >= 1024 * EPOCH then return redis.error_reply('WEFTEPOCHS all 1024 epochs are used up') end
  kept, halfVersion = versionBefore, versionBefore
else
  history, versionBefore, kept, halfVersion, bytes = meta[2], meta[3], meta[5], meta[7], meta[8]
end
local version = versionBefore

local function currentCell(k)
  local r = currentCells[k]
  if r == nil then
    r = call('HGET', hashOf(k), k)
    currentCells[k], cellsBefore[k] = r, r
  end
  return r
end
local function versionOf(r) return r and (sunpack('>d', r)) or 0 end

-- Keys that this batch changed, its commits as { version, changed key, ... }, and the index of the request of each commit.
local changed, isChanged, commits, commitRequests = {}, {}, {}, {}
local replies = {}
`}${rangesLua}${String.raw`
-- The conflict of a request, or nil. Its reads are BATCH[from] to BATCH[to], then come the number of its ranges and these.
local function validate(from, to)
  local keys, changedRanges, dependsOn = nil, nil, -1
  if to - from > 3 * HASH_COUNT then
    local read = {}
    for j = from, to, 3 do read[#read + 1] = BATCH[j] end
    rangeFunctions().load(read)
  end
  for j = from, to, 3 do
    local expected, after = BATCH[j + 1], BATCH[j + 2]
    if after >= 0 then
      local reply = replies[after + 1]
      if type(reply) ~= 'number' then
        if dependsOn < 0 or after < dependsOn then dependsOn = after end
        expected = nil
      elseif expected == 1 or expected == -reply then expected = reply
      else expected = 0 end
    end
    if expected then
      local actual = versionOf(currentCell(BATCH[j]))
      if actual ~= expected then
        keys = keys or {}
        local n = #keys
        keys[n + 1], keys[n + 2], keys[n + 3] = (j - from) / 3, expected, actual
      end
    end
  end
  for j = 1, BATCH[to + 1] do
    local r, verdict = BATCH[to + 1 + j]
    if r[5] < 0 then verdict = rangeFunctions().isUnchanged(r) else verdict = rangeFunctions().isUnchangedAfter(r) end
    if type(verdict) == 'number' then
      if dependsOn < 0 or verdict < dependsOn then dependsOn = verdict end
    elseif not verdict then
      changedRanges = changedRanges or {}
      changedRanges[#changedRanges + 1] = j - 1
    end
  end
  if keys or changedRanges or dependsOn >= 0 then return { 1, version, keys or {}, changedRanges or {}, dependsOn } end
end

-- How many keys are absent among the sets and deletions from BATCH[j] on, at most "length" of them.
local function countAbsent(newValues, j, last, length)
  local absent = 0
  while length > 0 and j <= last and BATCH[j] <= 2 do
    local k = BATCH[j + 1]
    local value = newValues[k]
    if value == nil then value = currentCell(k) end
    if not value then absent = absent + 1 end
    j, length = j + (BATCH[j] == 1 and 3 or 2), length - 1
  end
  return absent
end

-- What each key would hold after the writes BATCH[j] to BATCH[last], the keys in order, and what takes have moved.
-- Or nil and why they are refused.
local function planWrites(j, last)
  if BATCH[j] == 1 and j + 2 == last then return { [BATCH[j + 1]] = BATCH[last] }, { BATCH[j + 1] } end
  local newValues, keys = {}, {}
  local function put(k, x)
    if newValues[k] == nil then keys[#keys + 1] = k end
    newValues[k] = x
  end
  local appendedKeys, takes
  while j <= last do
    local op, k = BATCH[j], BATCH[j + 1]
    if op == 1 then
      put(k, BATCH[j + 2])
      j = j + 3
    elseif op == 2 then
      put(k, false)
      j = j + 2
    elseif op == 3 then
      local removed = rangeFunctions().delete(k, BATCH[j + 2], BATCH[j + 3], newValues, keys)
      if removed > MAX_DELETED then return nil, { 3, 3, k, removed } end
      j = j + 4
    elseif op == 4 or op == 7 then
      local value, delta, number = newValues[k], BATCH[j + 2], 0
      if op == 7 then delta = delta + countAbsent(newValues, j + 4, last, BATCH[j + 3]) end
      if op == 4 or delta ~= 0 then
        if value == nil then
          local r = currentCell(k)
          value = r and sub(r, 9)
        end
        if value then
          if #value ~= 11 or byte(value) ~= 1 then return nil, { 3, 1, k } end
          number = sunpack('>d', value, 4)
        end
        local sum = number + delta
        if math.abs(sum) > 9007199254740991 then return nil, { 3, 2, k, number, delta } end
        put(k, '\1\0\0' .. spack('>d', sum))
      end
      j = j + (op == 4 and 3 or 4)
    elseif op == 6 then
      takes = takes or { taken = {}, keys = 0, bytes = 0 }
      local refused = rangeFunctions().take(j, takes, newValues, keys, put)
      if refused then return nil, refused end
      j = j + 7
    else
      local next = version + 1
      local index, suffix = BATCH[j + 2], BATCH[j + 3]
      local key = k .. STAMP .. spack('>I4I4I2', floor(next / 4294967296), next % 4294967296, index) .. suffix
      appendedKeys = appendedKeys or {}
      if appendedKeys[key] then return nil, { 3, 4, k, index } end
      appendedKeys[key] = true
      if currentCells[key] == nil then currentCells[key], cellsBefore[key] = false, false end
      put(key, BATCH[j + 4])
      j = j + 5
    end
  end
  return newValues, keys, takes
end

-- The outcomes of a client's commits are stored as sequence watermark, version watermark, and a mark for each sequence
-- number from the sequence watermark on: 0 nothing, v + 1 committed at version v, -(v + 1) rejected at v; all float64.
-- A client that comes back after it was forgotten has the mark -0.5 before its first sequence number: perhaps forgotten.
local clients, uses = {}, 0
local function clientOf(name, sequence)
  local client = clients[name]
  if client then return client end
  local stored = call('HGET', CLIENTS, name)
  -- "own" has the marks of this batch, by the distance from "start".
  client = { own = {}, start = sequence - 1, stored = stored or '', count = 0, base = 0, top = -1, versionWatermark = 0 }
  if stored then
    client.sequenceWatermark, client.versionWatermark = sunpack('>dd', stored)
    client.base, client.count = client.sequenceWatermark, (#stored - 16) / 8
  end
  clients[name] = client
  return client
end
local function markOf(client, sequence)
  if not client.sequenceWatermark or sequence < client.sequenceWatermark then return nil end
  local mark = client.own[sequence - client.start]
  if mark then return mark end
  local i = sequence - client.base
  if i < 0 or i >= client.count then return nil end
  mark = sunpack('>d', client.stored, 17 + 8 * i)
  return mark ~= 0 and mark or nil
end
local function recordOutcome(client, position, mark, newWatermark)
  if not client then return end
  local name, sequence = BATCH[position], BATCH[position + 1]
  if not client.sequenceWatermark and versionWatermark > 0 then
    client.base = max(BATCH[position + 2], sequence - WINDOW + 1)
    client.count = sequence - client.base
    client.stored = string.rep('\0', 16) .. string.rep(spack('>d', -0.5), client.count)
  end
  client.sequenceWatermark = max(client.sequenceWatermark or 0, BATCH[position + 2], sequence - WINDOW + 1)
  client.own[sequence - client.start] = mark
  if not client.first or sequence < client.first then client.first = sequence end
  if sequence > client.top then client.top = sequence end
  if newWatermark > client.versionWatermark then client.versionWatermark = newWatermark end
  uses = uses + 1
  client.lastUse = uses
  if name ~= latestClient then latestClient, isReordered = name, true end
end

local records = {}
-- What the takes of a committed request have moved, by its index.
local takenBy

-- Returns the reply to request i, and plans its writes. From BATCH[position] on, the request is { client or false,
-- sequence, resolvedBelow, base, atMillis, isSeal, number of reads' elements }, then the reads, the number of ranges,
-- these, the number of writes' elements, and the writes.
local function decide(i, position, ranges, writes, last)
  local name, sequence, base = BATCH[position], BATCH[position + 1], BATCH[position + 3]
  local client = name and clientOf(name, sequence)
  local mark = client and markOf(client, sequence)
  if mark and mark ~= -0.5 then return mark > 0 and mark - 1 or { 1, version, {}, {}, -1 } end
  if not BATCH[position + 5] and (base > version or floor(base / EPOCH) ~= floor(version / EPOCH)) then return { 2, version } end
  if client then
    if client.sequenceWatermark and sequence < client.sequenceWatermark then return { 2, version } end
    if base < versionWatermark and (mark or not client.sequenceWatermark) then return { 2, version } end
  end
  if BATCH[position + 5] then
    recordOutcome(client, position, -(version + 1), version + 1)
    return { 1, version, {}, {}, -1 }
  end
  local conflict = validate(position + 7, ranges - 2)
  if conflict then
    recordOutcome(client, position, -(version + 1), version + 1)
    return conflict
  end
  local newValues, keys, takes = planWrites(writes, last)
  if not newValues then
    recordOutcome(client, position, -(version + 1), version + 1)
    return keys
  end
  if full and not full.admits(newValues, keys, currentCell) then
    recordOutcome(client, position, -(version + 1), version + 1)
    return { 1, version, {}, {}, -1 }
  end
  if takes then
    takenBy = takenBy or {}
    takenBy[i] = takes.taken
  end
  -- From about two keys for each hash on, one call for each hash is faster than one for each key.
  if #keys > 2 * HASH_COUNT then rangeFunctions().load(keys) end
  local next = version + 1
  local stamp = spack('>d', next)
  -- With room for one key.
  local record, touched, n = { next, name, sequence, BATCH[position + 4], false, false, false }, { next, false }, 0
  for j = 1, #keys do
    local k = keys[j]
    local before, x = currentCell(k), newValues[k]
    if before or x then
      local after = x and stamp .. x
      n = n + 1
      touched[n + 1] = k
      record[3 * n + 2], record[3 * n + 3], record[3 * n + 4] = k, before, after
      currentCells[k] = after
      if not isChanged[k] then
        isChanged[k] = true
        changed[#changed + 1] = k
      end
    end
  end
  if n == 0 then
    recordOutcome(client, position, version + 1, version + 1)
    return version
  end
  version = next
  commits[#commits + 1] = touched
  commitRequests[#commitRequests + 1] = i - 1
  records[#records + 1] = record
  recordOutcome(client, position, version + 1, version)
  return version
end

local versionWatermarkBefore = versionWatermark
local position = 10
for i = 1, BATCH[9] do
  if BATCH[position] == 0 then
    replies[i] = false
    position = position + 1
  else
    local ranges = position + 8 + BATCH[position + 6]
    local writes = ranges + BATCH[ranges - 1] + 1
    local last = writes + BATCH[writes - 1] - 1
    replies[i] = decide(i, position, ranges, writes, last)
    position = last + 1
  end
end
if takenBy then for i, taken in pairs(takenBy) do replies[i] = { 4, replies[i], taken } end end
`}${refuseWhenFullLua}${writeLua}`
