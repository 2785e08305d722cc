/**
 * The first part of all Lua scripts of a store in Redis. It decides whether this server may
 * answer, and loads the state of the store.
 *
 * Arguments:
 * - KEYS: meta, changes, touched, order, clients, recency, and then the hashes of the cells. `keys.ts` says what each
 *   contains. All of them exist from the first commit on and are never deleted, because Redis refuses a script with an
 *   absent key while its slot moves.
 * - ARGV[1]: MessagePack of a list, `ARGUMENT`:
 *   - `deadline`: by the server's clock, in milliseconds. 0 for none
 *   - `server`: the `master_replid` that the client knows
 *   - `history`, `seenVersion`: the history that the client knows, and the highest version that it has seen there
 *   - `newHistory`: the name to use if this call begins a history
 *   - `payload`: what to read or to commit
 *   - `cacheVersion`, `cacheChannels`: the version of the client's read cache, and what the keys begin with that it needs
 *   - `isFull`: 1 if the server has just refused this call for lack of memory
 *
 * A response begins with its status, the server's time and its `master_replid`. The status is `done`, or `late` if the
 * call did nothing, or `closed` if a read finds that the store must be opened first.
 *
 * A call is `late` if it arrives after its deadline, or at another server than the client knows. The server may have been
 * replaced in both cases. A replica fails the call, because it may be behind.
 *
 * Version numbers belong to an epoch, and a *history* is the random name of one epoch. A new epoch begins when
 * `master_replid` is new, when the client has seen a version above the present one, or when it knows the present epoch
 * under another name. Each means that acknowledged commits may be lost.
 */
import { maxNumber } from "@weft/domain/core/commits/Version"
import { maxRecentCommits } from "@weft/domain/core/machine/KeyLog"
import { argument, maxUnpacked, meta, status } from "./scriptLayout.ts"

/** The format of the keys of a store. It is the eleventh item of `meta` in every format. */
export const redisFormat = 1

/** Index in KEYS of the first hash of cells. */
export const firstHash = 7

export const openLua = String.raw`
local call, spack, sunpack, floor, max = redis.call, struct.pack, struct.unpack, math.floor, math.max
local sub, byte, find, format = string.sub, string.byte, string.find, string.format
local mpack, munpack = cmsgpack.pack, cmsgpack.unpack
local META, CHANGES, TOUCHED, ORDER, CLIENTS, RECENCY = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6]
local EPOCH = ${maxNumber + 1}
local ARGUMENT = munpack(ARGV[1])
local seenVersion = ${argument.seenVersion}

local time = call('TIME')
local now = time[1] * 1000 + floor(time[2] / 1000)
local info = call('INFO', 'replication')
if find(info, '^[^\r]*\r\nrole:slave') then
  return redis.error_reply('READONLY this server is a replica, which lacks the last commits')
end
local server = string.match(info, 'master_replid:(%x+)')
if ${argument.deadline} > 0 and (now > ${argument.deadline} or server ~= ${argument.server}) then return mpack({ ${status.late}, now, server }) end

local keyCount = call('EXISTS', unpack(KEYS))
-- "meta" is the state of the store:
-- - server, history: the master_replid under which it was written last, and the name of its epoch
-- - version, versionWatermark: as in Apply.ts
-- - kept, halfVersion, bytes: which recent commits it keeps (luaCommit.ts)
-- - uses, latestClient: how many outcomes were recorded in all, and the client of the last. They order the clients
-- - usedReserve: the bytes that were added while the server was full (luaFull.ts)
-- - format: the number of the stored format
-- - unpublished: the last version that subscribers may not have heard of (luaChanges.ts)
local packedMeta = call('GET', META)
local meta = packedMeta and munpack(packedMeta) or nil
if meta and ${meta.format} ~= ${redisFormat} then
  return redis.error_reply('WEFTFORMAT It has format ' .. tostring(${meta.format}) .. ', but this version of Weft knows only format ${redisFormat}. It was not changed. Use the Weft that wrote it.')
end
if keyCount ~= 0 and keyCount ~= #KEYS then
  return redis.error_reply('WEFTCORRUPT ' .. keyCount .. ' of ' .. #KEYS .. ' keys are left')
end
local isNewHistory = meta == nil or ${meta.server} ~= server or seenVersion > ${meta.version}
  or (${argument.history} ~= '' and ${argument.history} ~= ${meta.history} and floor(seenVersion / EPOCH) == floor(${meta.version} / EPOCH))

-- The hash that has the cell of a key. The sum of the last nine bytes of the key chooses it.
local hashes, HASH_COUNT = {}, #KEYS - ${firstHash - 1}
local function hashOf(k)
  local found = hashes[k]
  if not found then
    local a, b, c, d, e, f, g, h, i = byte(k, -9, -1)
    local s = i and a + b + c + d + e + f + g + h + i
      or (a or 0) + (b or 0) + (c or 0) + (d or 0) + (e or 0) + (f or 0) + (g or 0) + (h or 0)
    found = KEYS[${firstHash} + (s + (s - s % 16) / 16) % HASH_COUNT]
    hashes[k] = found
  end
  return found
end

-- Cells by key, as version (float64) and value; false where absent. "cellsBefore" stays as it was loaded.
local currentCells, cellsBefore = {}, {}
`

/** Most bytes of keys that a response brings for the read cache of its client. */
const maxMissedBytes = 256 * 1024

/**
 * Sets `missed` to what the client's read cache needs of the commits up to the version `last`: { from, last }, and then
 * entries of TOUCHED after `from`. That is `last` itself if they are forgotten or too many. Needs the local `kept`.
 */
export const missedLua = (last: string): string => String.raw`
local missed = mpack({ ${last}, ${last} })
if ${argument.cacheVersion} < ${last} and ${argument.cacheVersion} >= max(kept, ${last} - ${maxRecentCommits}) then
  local entries = call('XRANGE', TOUCHED, format('%.0f', ${argument.cacheVersion} + 1), '+')
  local channels, wanted, size = ${argument.cacheChannels}, {}, 0
  -- Decoding is slow. So searches in the encoded entries first rule out most channels, and then most entries.
  local function has(text, isAtStart)
    for j = 1, #channels do
      local at = find(text, channels[j], 1, true)
      if at == 1 or (at and not isAtStart) then return true end
    end
  end
  for j = 1, #entries do entries[j] = entries[j][2][2] end
  if #entries > 1 and channels[1] ~= '' then
    local all, present = table.concat(entries), {}
    for j = 1, #channels do if find(all, channels[j], 1, true) then present[#present + 1] = channels[j] end end
    channels = present
  end
  for j = 1, #channels > 0 and #entries or 0 do
    if has(entries[j]) then wanted[#wanted + 1], size = entries[j], size + #entries[j] end
  end
  if #entries > 0 and size <= ${maxMissedBytes} then
    for j = 1, channels[1] ~= '' and #wanted or 0 do
      local parts = {}
      for _, commit in ipairs(munpack(wanted[j])) do
        local part = { commit[1] }
        for t = 2, #commit do if has(commit[t], true) then part[#part + 1] = commit[t] end end
        if #part > 1 then parts[#parts + 1] = part end
      end
      wanted[j] = #parts > 0 and mpack(parts) or ''
    end
    missed = mpack({ ${argument.cacheVersion}, ${last} }) .. table.concat(wanted)
  end
end
`

/** Functions that load many cells at once, and the recent commits. They need the locals of `openLua`. */
export const loadLua = String.raw`
local function load(keys)
  local keysByHash = {}
  for j = 1, #keys do
    local k = keys[j]
    if currentCells[k] == nil then
      local h = hashOf(k)
      local list = keysByHash[h]
      if list then list[#list + 1] = k else keysByHash[h] = { k } end
    end
  end
  for h, list in pairs(keysByHash) do
    for j = 1, #list, ${maxUnpacked} do
      local found = call('HMGET', h, unpack(list, j, math.min(j + ${maxUnpacked - 1}, #list)))
      for t = 1, #found do
        local k = list[j + t - 1]
        currentCells[k], cellsBefore[k] = found[t], found[t]
      end
    end
  end
end

-- Commits of the store after a version, each { version, key, key, ... }. Whole batches are loaded, so some are older.
local recent, loadedFrom = {}, meta and ${meta.version} or 0
local function loadCommits(since)
  if since >= loadedFrom then return end
  local first = since + 1
  for _, e in ipairs(call('XRANGE', TOUCHED, format('%.0f-2', since), format('%.0f-1', loadedFrom))) do
    local batch = munpack(e[2][2])
    for j = 1, #batch do recent[#recent + 1] = batch[j] end
    if #batch > 0 and batch[1][1] < first then first = batch[1][1] end
  end
  loadedFrom = first - 1
end
`
