/**
 * The Lua script that commits a batch of requests on a Redis server. It follows the same rules as the other stores,
 * which have them in `core/commits/Apply.ts`.
 *
 * Arguments: those of `luaOpen.ts`, and:
 * - ARGV[2], ARGV[3]: the channel of change readers, and the command that publishes there. Optional.
 * - `payload`: the batch, as one flat list:
 *   - `outcomesPerClient`, `clients`, `recentCommits`, `recentBytes`, `deleteRangeKeys`: limits of the store
 *   - `stampType`, `endBytes`: the first byte of a stamp in a key, and the length of the marker after all keys
 *   - `keyBytes`: one more limit
 *   - `requestCount`, and then the requests, as `commitCodec.ts` writes them
 *
 * Response: status, time, server, history, version, kept, version watermark, replies. The keys that the client's read
 * cache has missed follow, and those of this batch. The reply to a request is one of these:
 * - a version: committed
 * - `false`: the client has found the request invalid
 * - { `conflict`, version, changed reads, changed ranges, the failed request that it depends on or `noRequest` }
 * - { `tooOld`, version }
 * - { `refused`, reason, key, ... }: refused after a look at the stored cells, for example because a cell is no counter
 * - { `taken`, version, { { key, value, ... }, ... } }: committed, with what each take has moved
 *
 * The script first checks the whole batch in local tables, and writes only at the end. So an error during the checks
 * changes nothing. Strings are compared byte by byte, because Lua's own `<` depends on the server's locale.
 *
 * In Lua it is slow to create a table or a function. So the batch is one flat list, and functions that few batches need
 * are created at their first use.
 */
import { cycleMillis, maxEpoch, numbersPerMilli } from "@weft/domain/core/commits/Version"
import { fromCounter } from "@weft/domain/core/values/Value"
import { headerBytes } from "@weft/domain/core/values/ValueCodec"
import { makeRoomLua, refuseWhenFullLua } from "./luaFull.ts"
import { openLua } from "./luaOpen.ts"
import { rangesLua } from "./luaRanges.ts"
import { writeLua } from "./luaWrite.ts"
import {
  argument,
  batch,
  clientHeaderBytes,
  invalidRequest,
  markBytes,
  meta,
  noRequest,
  range,
  readElements,
  refusals,
  replyKinds,
  request,
  versionBytes,
  writeElements,
  writeKinds
} from "./scriptLayout.ts"

/** Index in the batch of the first request. */
const firstRequest = Object.keys(batch).length + 1

/** Number of elements of a request before its reads. */
const requestElements = Object.keys(request).length

/** The marks of a sequence without an outcome. An outcome at version v has the mark v + 1, negated if rejected. */
const marks = { unused: 0, maybeForgotten: -0.5 } as const
const committedMark = "version + 1"
const rejectedMark = "-(version + 1)"

/** What `existsAfter` returns for a key that the request leaves present. */
const isPresent = 1

/** The reply to a rejected id: a conflict without keys. */
const rejected = `{ ${replyKinds.conflict}, version, {}, {}, ${noRequest} }`
const tooOld = `{ ${replyKinds.tooOld}, version }`

/** A counter is a header, which begins with the byte of its codec, and then a float64. */
const counter = fromCounter(0).bytes
const counterHeader = `\\${counter.subarray(0, headerBytes).join("\\")}`

export const commitScriptText = `${openLua}${makeRoomLua}${String.raw`
local BATCH = ${argument.payload}
local WINDOW, MAX_CLIENTS, RECENT_COMMITS, RECENT_BYTES, MAX_DELETED = ${batch.outcomesPerClient}, ${batch.clients}, ${batch.recentCommits}, ${batch.recentBytes}, ${batch.deleteRangeKeys}
local STAMP, END_BYTES, KEY_BYTES = ${batch.stampType}, ${batch.endBytes}, ${batch.keyBytes}
local versionBefore, versionWatermark, kept, usesBefore, halfVersion, bytes = 0, 0, 0, 0, 0, 0
local history = ${argument.newHistory}
-- The store keeps the commits after version "kept". Whenever "bytes" reaches half of RECENT_BYTES, it forgets those up to
-- "halfVersion", which is the version at which this happened before.
-- "latestClient" was used last. As long as no other client is used, the order of clients stays as it is.
local latestClient, isReordered = nil, false
if meta then versionWatermark, usesBefore, latestClient = ${meta.versionWatermark}, ${meta.uses}, ${meta.latestClient} end
if isNewHistory then
  local top = max(meta and ${meta.version} or 0, seenVersion)
  -- As Version.nextEpoch. A new store takes its number from the clock, too: the server may have lost an earlier one.
  versionBefore = math.fmod(now, ${cycleMillis}) * ${numbersPerMilli}
  if meta or top > 0 then versionBefore = versionBefore + (floor(top / EPOCH) + 1) * EPOCH end
  if versionBefore >= ${maxEpoch + 1} * EPOCH then return redis.error_reply('WEFTEPOCHS all ${maxEpoch + 1} epochs are used up') end
  kept, halfVersion = versionBefore, versionBefore
else
  history, versionBefore, kept, halfVersion, bytes = ${meta.history}, ${meta.version}, ${meta.kept}, ${meta.halfVersion}, ${meta.bytes}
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
  local keys, changedRanges, dependsOn = nil, nil, ${noRequest}
  if to - from > ${readElements} * HASH_COUNT then
    local read = {}
    for j = from, to, ${readElements} do read[#read + 1] = BATCH[j] end
    rangeFunctions().load(read)
  end
  for j = from, to, ${readElements} do
    local expected, after = BATCH[j + 1], BATCH[j + 2]
    -- For a key that was read from an earlier request, "expected" is no version, but what existsAfter.ts returns.
    if after >= 0 then
      local reply = replies[after + 1]
      if type(reply) ~= 'number' then
        if dependsOn < 0 or after < dependsOn then dependsOn = after end
        expected = nil
      elseif expected == ${isPresent} or expected == -reply then expected = reply
      else expected = 0 end
    end
    if expected then
      local actual = versionOf(currentCell(BATCH[j]))
      if actual ~= expected then
        keys = keys or {}
        local n = #keys
        keys[n + 1], keys[n + 2], keys[n + 3] = (j - from) / ${readElements}, expected, actual
      end
    end
  end
  for j = 1, BATCH[to + 1] do
    local r, verdict = BATCH[to + 1 + j]
    if ${range.after} < 0 then verdict = rangeFunctions().isUnchanged(r) else verdict = rangeFunctions().isUnchangedAfter(r) end
    if type(verdict) == 'number' then
      if dependsOn < 0 or verdict < dependsOn then dependsOn = verdict end
    elseif not verdict then
      changedRanges = changedRanges or {}
      changedRanges[#changedRanges + 1] = j - 1
    end
  end
  if keys or changedRanges or dependsOn >= 0 then return { ${replyKinds.conflict}, version, keys or {}, changedRanges or {}, dependsOn } end
end

-- How many keys are absent among the sets and deletions from BATCH[j] on, at most "length" of them.
local function countAbsent(newValues, j, last, length)
  local absent = 0
  while length > 0 and j <= last and BATCH[j] <= ${writeKinds.Delete} do
    local k = BATCH[j + 1]
    local value = newValues[k]
    if value == nil then value = currentCell(k) end
    if not value then absent = absent + 1 end
    j, length = j + (BATCH[j] == ${writeKinds.Set} and ${writeElements.Set} or ${writeElements.Delete}), length - 1
  end
  return absent
end

-- What each key would hold after the writes BATCH[j] to BATCH[last], the keys in order, and what takes have moved.
-- Or nil and why they are refused.
local function planWrites(j, last)
  if BATCH[j] == ${writeKinds.Set} and j + ${writeElements.Set - 1} == last then return { [BATCH[j + 1]] = BATCH[last] }, { BATCH[j + 1] } end
  local newValues, keys = {}, {}
  local function put(k, x)
    if newValues[k] == nil then keys[#keys + 1] = k end
    newValues[k] = x
  end
  local appendedKeys, takes
  while j <= last do
    local op, k = BATCH[j], BATCH[j + 1]
    if op == ${writeKinds.Set} then
      put(k, BATCH[j + 2])
      j = j + ${writeElements.Set}
    elseif op == ${writeKinds.Delete} then
      put(k, false)
      j = j + ${writeElements.Delete}
    elseif op == ${writeKinds.DeleteRange} then
      local removed = rangeFunctions().delete(k, BATCH[j + 2], BATCH[j + 3], newValues, keys)
      if removed > MAX_DELETED then return nil, { ${replyKinds.refused}, ${refusals.deleteRangeKeys}, k, removed } end
      j = j + ${writeElements.DeleteRange}
    elseif op == ${writeKinds.Add} or op == ${writeKinds.Count} then
      local value, delta, number = newValues[k], BATCH[j + 2], 0
      if op == ${writeKinds.Count} then delta = delta + countAbsent(newValues, j + ${writeElements.Count}, last, BATCH[j + 3]) end
      if op == ${writeKinds.Add} or delta ~= 0 then
        if value == nil then
          local r = currentCell(k)
          value = r and sub(r, ${versionBytes + 1})
        end
        if value then
          if #value ~= ${counter.length} or byte(value) ~= ${counter[0]} then return nil, { ${replyKinds.refused}, ${refusals.notCounter}, k } end
          number = sunpack('>d', value, ${headerBytes + 1})
        end
        local sum = number + delta
        if math.abs(sum) > ${Number.MAX_SAFE_INTEGER} then return nil, { ${replyKinds.refused}, ${refusals.overflow}, k, number, delta } end
        put(k, '${counterHeader}' .. spack('>d', sum))
      end
      j = j + (op == ${writeKinds.Add} and ${writeElements.Add} or ${writeElements.Count})
    elseif op == ${writeKinds.Take} then
      takes = takes or { taken = {}, keys = 0, bytes = 0 }
      local refused = rangeFunctions().take(j, takes, newValues, keys, put)
      if refused then return nil, refused end
      j = j + ${writeElements.Take}
    else
      -- An append.
      local next = version + 1
      local index, suffix = BATCH[j + 2], BATCH[j + 3]
      local key = k .. STAMP .. spack('>I4I4I2', floor(next / ${2 ** 32}), next % ${2 ** 32}, index) .. suffix
      appendedKeys = appendedKeys or {}
      if appendedKeys[key] then return nil, { ${replyKinds.refused}, ${refusals.duplicateAppend}, k, index } end
      appendedKeys[key] = true
      if currentCells[key] == nil then currentCells[key], cellsBefore[key] = false, false end
      put(key, BATCH[j + 4])
      j = j + ${writeElements.Append}
    end
  end
  return newValues, keys, takes
end

-- The record of a client is its sequence watermark, its version watermark, and a mark with the outcome of each sequence
-- from the sequence watermark on. A client may come back after the store has forgotten it. The sequences before its
-- first new one may then have taken effect, so they get the mark "maybeForgotten".
local clients, uses = {}, 0
local function clientOf(name, sequence)
  local client = clients[name]
  if client then return client end
  local stored = call('HGET', CLIENTS, name)
  -- "own" has the marks of this batch, by the distance from "start".
  client = { own = {}, start = sequence - 1, stored = stored or '', count = 0, base = 0, top = -1, versionWatermark = 0 }
  if stored then
    client.sequenceWatermark, client.versionWatermark = sunpack('>dd', stored)
    client.base, client.count = client.sequenceWatermark, (#stored - ${clientHeaderBytes}) / ${markBytes}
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
  mark = sunpack('>d', client.stored, ${clientHeaderBytes + 1} + ${markBytes} * i)
  return mark ~= ${marks.unused} and mark or nil
end
local function recordOutcome(client, position, mark, newWatermark)
  if not client then return end
  local name, sequence = ${request.client}, ${request.sequence}
  if not client.sequenceWatermark and versionWatermark > 0 then
    client.base = max(${request.resolvedBelow}, sequence - WINDOW + 1)
    client.count = sequence - client.base
    client.stored = string.rep('\0', ${clientHeaderBytes}) .. string.rep(spack('>d', ${marks.maybeForgotten}), client.count)
  end
  client.sequenceWatermark = max(client.sequenceWatermark or 0, ${request.resolvedBelow}, sequence - WINDOW + 1)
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

-- Returns the reply to request i, and plans its writes. The request begins at "position" of the batch:
-- its client or false, sequence, resolvedBelow, base, atMillis, isSeal, the number of the reads' elements, the reads,
-- the number of ranges, the ranges, the number of the writes' elements, and the writes.
local function decide(i, position, ranges, writes, last)
  local name, sequence, base = ${request.client}, ${request.sequence}, ${request.base}
  local client = name and clientOf(name, sequence)
  local mark = client and markOf(client, sequence)
  if mark and mark ~= ${marks.maybeForgotten} then return mark > 0 and mark - 1 or ${rejected} end
  if not ${request.isSeal} and (base > version or floor(base / EPOCH) ~= floor(version / EPOCH)) then return ${tooOld} end
  if client then
    if client.sequenceWatermark and sequence < client.sequenceWatermark then return ${tooOld} end
    if base < versionWatermark and (mark or not client.sequenceWatermark) then return ${tooOld} end
  end
  if ${request.isSeal} then
    recordOutcome(client, position, ${rejectedMark}, version + 1)
    return ${rejected}
  end
  local conflict = validate(position + ${requestElements}, ranges - 2)
  if conflict then
    recordOutcome(client, position, ${rejectedMark}, version + 1)
    return conflict
  end
  local newValues, keys, takes = planWrites(writes, last)
  if not newValues then
    recordOutcome(client, position, ${rejectedMark}, version + 1)
    return keys
  end
  if full and not full.admits(newValues, keys, currentCell) then
    recordOutcome(client, position, ${rejectedMark}, version + 1)
    return ${rejected}
  end
  if takes then
    takenBy = takenBy or {}
    takenBy[i] = takes.taken
  end
  -- From about two keys for each hash on, one call for each hash is faster than one for each key.
  if #keys > 2 * HASH_COUNT then rangeFunctions().load(keys) end
  local next = version + 1
  local stamp = spack('>d', next)
  -- Growing a table is slow, so both are made with room for one key.
  local record, touched, n = { next, name, sequence, ${request.atMillis}, false, false, false }, { next, false }, 0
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
    recordOutcome(client, position, ${committedMark}, version + 1)
    return version
  end
  version = next
  commits[#commits + 1] = touched
  commitRequests[#commitRequests + 1] = i - 1
  records[#records + 1] = record
  recordOutcome(client, position, ${committedMark}, version)
  return version
end

local versionWatermarkBefore = versionWatermark
local position = ${firstRequest}
for i = 1, ${batch.requestCount} do
  if ${request.client} == ${invalidRequest} then
    replies[i] = false
    position = position + 1
  else
    local ranges = position + ${requestElements + 1} + ${request.readElements}
    local writes = ranges + BATCH[ranges - 1] + 1
    local last = writes + BATCH[writes - 1] - 1
    replies[i] = decide(i, position, ranges, writes, last)
    position = last + 1
  end
end
if takenBy then for i, taken in pairs(takenBy) do replies[i] = { ${replyKinds.taken}, replies[i], taken } end end
`}${refuseWhenFullLua}${writeLua}`
