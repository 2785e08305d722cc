/**
 * The parts of the commit script for Redis that deduplicate requests: they store the outcome of each commit id (a
 * client and a sequence number), so that a request takes effect once.
 *
 * The state of a client is a field of the hash `meta`. It has the sequence watermark, the version watermark, the
 * number of the last use, and then an outcome code for each sequence from the sequence watermark on. All are float64.
 * The store numbers the outcomes of all clients consecutively, and the *last use* of a client is the number of its
 * latest outcome.
 *
 * During a batch, a client is a list:
 * - `stored`, `base`: its packed state as read from `meta`, and the sequence of the first outcome code in it
 * - `sequenceWatermark`: the outcomes of lower sequences are evicted. `false` while the store knows no outcome of the
 *   client
 * - `versionWatermark`: what the store's version watermark must reach before it may evict the client
 * - `codes`, `start`: the outcome codes of this batch, indexed by their sequence minus `start`
 * - `first`, `last`: the lowest and the highest sequence of these codes
 * - `lastUse`: the number of its latest outcome, or `false` if this batch has none for it
 * - `isNew`: whether it had no stored state
 */
import { client, meta, room } from "./scriptLayout.ts"

const headerBytes = 24
const codeBytes = 8

/**
 * The two codes for a sequence without an outcome. If a request was committed at version v, its code is v + 1. If it
 * was rejected at that version, its code is -(v + 1).
 */
export const outcomeCodes = { unused: 0, maybeForgotten: -0.5 } as const

/** Sets `c` to the client `name`, and `code` to the outcome code of its `sequence`, if it has one. */
export const findOutcomeCodeLua = String.raw`
local c, code = name and clients[name]
if name and not c then
  local stored = firstState
  if name ~= firstName then stored = call('HGET', META, name) end
  -- The fields are in the order of the list named client in scriptLayout.ts.
  c = { stored or '', 0, false, 0, { ${room(1)} }, sequence - 1, sequence, sequence, false, not stored }
  if stored then
    ${client.sequenceWatermark}, ${client.versionWatermark} = sunpack('>dd', stored)
    ${client.base} = ${client.sequenceWatermark}
  end
  clients[name] = c
end
if c and ${client.sequenceWatermark} and sequence >= ${client.sequenceWatermark} then
  code = ${client.codes}[sequence - ${client.start}]
  local at = ${headerBytes + 1} + ${codeBytes} * (sequence - ${client.base})
  if not code and at < #${client.stored} then code = sunpack('>d', ${client.stored}, at) end
  if code == ${outcomeCodes.unused} then code = nil end
end
`

/**
 * Records the outcome of the request that has just received its `reply`. `hasVersion` says whether it has changed
 * cells.
 */
export const recordOutcomeLua = String.raw`
local watermark = sequence - WINDOW + 1
if resolvedBelow > watermark then watermark = resolvedBelow end
-- A client may come back after the store has forgotten it. The sequences before its first new one may then have taken
-- effect, so they get the code "maybeForgotten".
if not ${client.sequenceWatermark} and ${meta.versionWatermark} > 0 then
  ${client.base} = watermark
  ${client.stored} = string.rep('\0', ${headerBytes}) .. string.rep(spack('>d', ${outcomeCodes.maybeForgotten}), sequence - watermark)
end
if watermark > (${client.sequenceWatermark} or -1) then ${client.sequenceWatermark} = watermark end
-- The reply equals the version exactly if the request was committed.
${client.codes}[sequence - ${client.start}] = reply == version and version + 1 or -(version + 1)
if sequence < ${client.first} or not ${client.lastUse} then ${client.first} = sequence end
if sequence > ${client.last} or not ${client.lastUse} then ${client.last} = sequence end
local neededVersion = hasVersion and version or version + 1
if neededVersion > ${client.versionWatermark} then ${client.versionWatermark} = neededVersion end
${meta.uses} = ${meta.uses} + 1
${client.lastUse} = ${meta.uses}
`

/**
 * Adds the new state of each client to the list `metaWrites`.
 *
 * The sorted set RECENCY orders the clients by their use. To save a write in each commit, a client gets its score there
 * only when it is new, so the score may be older than its last use. `evictClientsLua` corrects a score before it
 * relies on it.
 */
export const packClientsLua = String.raw`
for name, c in pairs(clients) do
  if ${client.lastUse} then
    local stored, base, watermark = ${client.stored}, ${client.base}, ${client.sequenceWatermark}
    local lastStored, packed = base + (#stored - ${headerBytes}) / ${codeBytes} - 1
    -- The common case: a client that waits for each reply before its next request needs only its newest code.
    if ${client.last} == watermark and lastStored <= watermark then
      packed = spack('>dddd', watermark, ${client.versionWatermark}, ${client.lastUse}, ${client.codes}[watermark - ${client.start}])
    else
      local from = max(watermark, ${client.first})
      local parts = { spack('>ddd', watermark, ${client.versionWatermark}, ${client.lastUse}), ${room(1)} }
      if from > watermark then
        local earlier = sub(stored, ${headerBytes + 1} + ${codeBytes} * (watermark - base), ${headerBytes} + ${codeBytes} * (from - base))
        parts[2] = earlier .. string.rep('\0', ${codeBytes} * (from - watermark) - #earlier)
      end
      for sequence = from, max(${client.last}, lastStored) do
        local code, at = ${client.codes}[sequence - ${client.start}], ${headerBytes + 1} + ${codeBytes} * (sequence - base)
        parts[#parts + 1] = code and spack('>d', code) or at < #stored and sub(stored, at, at + ${codeBytes - 1}) or spack('>d', ${outcomeCodes.unused})
      end
      packed = table.concat(parts)
    end
    local n = #metaWrites
    metaWrites[n + 1], metaWrites[n + 2] = name, packed
    if ${client.isNew} then ${meta.clients} = ${meta.clients} + call('ZADD', RECENCY, ${client.lastUse}, name) end
  end
end
`

/** Evicts the least recently used clients beyond MAX_CLIENTS. Comes after their states are written. */
export const evictClientsLua = String.raw`
while ${meta.clients} > MAX_CLIENTS do
  local name, score = unpack(call('ZRANGE', RECENCY, '0', '0', 'WITHSCORES'))
  local _, watermark, lastUse = sunpack('>ddd', call('HGET', META, name))
  if lastUse > tonumber(score) then call('ZADD', RECENCY, lastUse, name)
  -- Keep this client for now if forgetting it would raise the version watermark of the store above its version. New
  -- clients could not commit at all then.
  elseif watermark > version then break
  else
    ${meta.versionWatermark}, ${meta.clients} = max(${meta.versionWatermark}, watermark), ${meta.clients} - 1
    call('HDEL', META, name)
    call('ZREM', RECENCY, name)
  end
end
`
