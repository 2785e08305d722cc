/**
 * The last part of the Lua script that commits a batch in Redis. It writes the changes, after the parts before it have
 * checked the whole batch.
 */
import { publishLua } from "./luaChanges.ts"
import { firstHash, missedLua, redisFormat } from "./luaOpen.ts"
import { maxEntryBytes } from "./redisError.ts"
import { clientHeaderBytes, markBytes, maxUnpacked, status } from "./scriptLayout.ts"

/** The streams are trimmed once in so many versions. */
const versionsPerTrim = 64

export const writeLua = String.raw`
-- An entry of a stream has at most 1 GiB. An error after the first write would leave half a commit.
local entry = version > versionBefore and mpack({ history, records }) or ''
if #entry > ${maxEntryBytes} then return redis.error_reply('WEFTLARGE ' .. #entry .. ' bytes') end
${missedLua("versionBefore")}
local touchedEntry = version > versionBefore and mpack(commits) or ''
-- From here on, the script writes to the store.
-- Redis deletes an empty hash or set. So each key of a new store gets a member that no cell or client can have.
if keyCount == 0 then
  for j = ${firstHash}, #KEYS do call('HSET', KEYS[j], hashOf('\0') == KEYS[j] and '\1' or '\0', '') end
  call('ZADD', ORDER, 0, string.rep('\255', END_BYTES))
  call('HSET', CLIENTS, '', '')
  call('ZADD', RECENCY, '+inf', '')
end
if isNewHistory then
  call('XADD', CHANGES, format('%.0f-1', versionBefore), '', mpack({ history, {} }))
  call('XADD', TOUCHED, format('%.0f-1', versionBefore), '', mpack({}))
end
if version > versionBefore then
  local sets, dels, addedKeys, removedKeys, added, removed = {}, {}, {}, {}, 0, 0
  for j = 1, #changed do
    local k = changed[j]
    local r, h = currentCells[k], hashes[k] or hashOf(k)
    if r then
      local list = sets[h]
      if not list then
        list = {}
        sets[h] = list
      end
      local n = #list
      list[n + 1], list[n + 2] = k, r
      if not cellsBefore[k] then addedKeys[added + 1], addedKeys[added + 2], added = 0, k, added + 2 end
    elseif cellsBefore[k] then
      local list = dels[h]
      if not list then
        list = {}
        dels[h] = list
      end
      list[#list + 1] = k
      removedKeys[removed + 1], removed = k, removed + 1
    end
  end
  local function callInParts(command, key, list)
    for j = 1, #list, ${maxUnpacked} do call(command, key, unpack(list, j, math.min(j + ${maxUnpacked - 1}, #list))) end
  end
  for h, list in pairs(sets) do callInParts('HSET', h, list) end
  for h, list in pairs(dels) do callInParts('HDEL', h, list) end
  callInParts('ZADD', ORDER, addedKeys)
  callInParts('ZREM', ORDER, removedKeys)
  bytes = bytes + #entry
  kept = max(kept, version - RECENT_COMMITS)
  if bytes > RECENT_BYTES / 2 then
    kept = max(kept, halfVersion)
    halfVersion, bytes = version, 0
  end
  local id = format('%.0f-0', version)
  call('XADD', CHANGES, id, '', entry)
  call('XADD', TOUCHED, id, '', touchedEntry)
  -- Redis trims in blocks of up to 100 entries, so most commits would find nothing to trim.
  if halfVersion == version or floor(version / ${versionsPerTrim}) > floor(versionBefore / ${versionsPerTrim}) then
    local oldest = format('%.0f', kept + 1)
    call('XTRIM', CHANGES, 'MINID', '~', oldest)
    call('XTRIM', TOUCHED, 'MINID', '~', oldest)
  end
end
${publishLua}
-- Stores the new marks of each client, and then forgets the clients beyond MAX_CLIENTS that were used least recently.
if uses > 0 then
  for name, client in pairs(clients) do
    if client.lastUse then
      local from = max(client.sequenceWatermark, client.first)
      local parts = { spack('>dd', client.sequenceWatermark, client.versionWatermark) }
      local keptMarks = sub(client.stored, ${clientHeaderBytes + 1} + ${markBytes} * (client.sequenceWatermark - client.base), ${clientHeaderBytes} + ${markBytes} * (from - client.base))
      parts[2] = keptMarks .. string.rep('\0', ${markBytes} * (from - client.sequenceWatermark) - #keptMarks)
      for sequence = from, max(client.top, client.base + client.count - 1) do
        local mark = client.own[sequence - client.start]
        if mark then parts[#parts + 1] = spack('>d', mark)
        else
          local i = sequence - client.base
          parts[#parts + 1] = i < client.count and i >= 0 and sub(client.stored, ${clientHeaderBytes + 1} + ${markBytes} * i, ${clientHeaderBytes + markBytes} + ${markBytes} * i) or '\0\0\0\0\0\0\0\0'
        end
      end
      call('HSET', CLIENTS, name, table.concat(parts))
      if isReordered then call('ZADD', RECENCY, usesBefore + client.lastUse, name) end
    end
  end
  usesBefore = usesBefore + uses
  local excess = isReordered and call('ZCARD', RECENCY) - 1 - MAX_CLIENTS or 0
  if excess > 0 then
    for _, name in ipairs(call('ZRANGE', RECENCY, 0, excess - 1)) do
      local _, h = sunpack('>dd', call('HGET', CLIENTS, name))
      -- The version watermark must not exceed the version, or new clients could not commit at all.
      if h > version then break end
      versionWatermark = max(versionWatermark, h)
      call('HDEL', CLIENTS, name)
      call('ZREM', RECENCY, name)
    end
  end
end
if isNewHistory or uses > 0 or version > versionBefore then
  call('SET', META, mpack({ server, history, version, versionWatermark, kept, usesBefore, halfVersion, bytes, latestClient or false, full and full.reserved or 0, ${redisFormat}, unpublished }))
end
return mpack({ ${status.done}, now, server, history, version, kept, versionWatermarkBefore, replies }) .. missed .. touchedEntry
`
