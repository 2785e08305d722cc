/**
 * Lua functions that check ranges of keys, delete them and take from them. They are a part of the script that commits a
 * batch in Redis.
 *
 * Few batches have ranges, and creating these functions takes as long as checking several requests. So
 * `rangeFunctions()` creates them when they are first needed.
 *
 * The check of a range, `r`, is a list:
 * - `start`, `end`, `commonBytes`: its bounds, and the length of their common prefix
 * - `version`: the version at which it was read
 * - `after`: the last request of this batch on top of which it was read, or `noRequest`
 * - `entries`: the key and the version of each entry that was read, or `false`
 * - `writers`: those of the requests up to `after` that may write in it
 */
import { maxTakenBytes, maxTakenKeys } from "@weft/domain/core/commits/Limits"
import { loadLua } from "./luaOpen.ts"
import { range, refusals, replyKinds, versionBytes } from "./scriptLayout.ts"

/** For a commit with at least this many keys, one search in all its keys is faster than one in each. */
const manyKeys = 8

export const rangesLua = String.raw`
local createdFunctions
local function rangeFunctions()
  if createdFunctions then return createdFunctions end
${loadLua}
  -- Whether a < b from byte i on. Each call of a function is slow, so it compares four bytes at once while it can.
  local function isBelow(a, b, i)
    while i + 3 <= #a and i + 3 <= #b do
      local x, y = sunpack('>I4', a, i), sunpack('>I4', b, i)
      if x ~= y then return x < y end
      i = i + 4
    end
    while true do
      local x, y = byte(a, i), byte(b, i)
      if x ~= y then return y ~= nil and (x == nil or x < y) end
      if x == nil then return false end
      i = i + 1
    end
  end
  -- Whether a key is in [s, e), which have n bytes in common.
  local function isInRange(k, s, e, n)
    return sub(k, 1, n) == sub(s, 1, n) and not isBelow(k, s, n + 1) and isBelow(k, e, n + 1)
  end
  -- The keys of large commits, each as one string. One search in it rules out most ranges.
  local joinedKeys = {}
  local function changesRange(c, s, e, n)
    local common = sub(s, 1, n)
    if #c > ${manyKeys} then
      joinedKeys[c] = joinedKeys[c] or table.concat(c, '', 2)
      if not find(joinedKeys[c], common, 1, true) then return false end
    end
    for j = 2, #c do if find(c[j], common, 1, true) == 1 and isInRange(c[j], s, e, n) then return true end end
    return false
  end
  -- Whether a commit before the batch changed a key of a range since a version; nil if the commits are forgotten.
  local function changedBefore(r, since)
    if since > versionBefore or since < kept then return nil end
    loadCommits(since)
    for _, c in ipairs(recent) do if c[1] > since and changesRange(c, ${range.start}, ${range.end}, ${range.commonBytes}) then return true end end
    return false
  end
  -- Whether a range r has exactly the entries that were read; cells is currentCells or cellsBefore.
  local function isSame(r, cells)
    local entries = ${range.entries}
    if not entries then return false end
    local left, versions = 0, {}
    for j = 1, #entries, 2 do
      versions[entries[j]] = entries[j + 1]
      left = left + 1
    end
    local keys = call('ZRANGEBYLEX', ORDER, '[' .. ${range.start}, '(' .. ${range.end}, 'LIMIT', 0, left + #changed + 1)
    load(keys)
    for _, k in ipairs(keys) do
      if cells[k] then
        if versions[k] ~= versionOf(cells[k]) then return false end
        left = left - 1
      end
    end
    if cells == currentCells then
      for _, k in ipairs(changed) do
        if currentCells[k] and not cellsBefore[k] and isInRange(k, ${range.start}, ${range.end}, ${range.commonBytes}) then
          if versions[k] ~= versionOf(currentCells[k]) then return false end
          left = left - 1
        end
      end
    end
    return left == 0
  end

  local function isUnchanged(r)
    local since = ${range.version}
    if since > version then return isSame(r, currentCells) end
    if since < versionBefore then
      local before = changedBefore(r, since)
      if before == nil then return isSame(r, currentCells) end
      if before then return false end
    end
    for _, c in ipairs(commits) do if c[1] > since and changesRange(c, ${range.start}, ${range.end}, ${range.commonBytes}) then return false end end
    return true
  end
  -- For a range that was read on top of earlier requests of the batch. Returns true, false, or the index of one of these
  -- requests that did not take effect.
  local function isUnchangedAfter(r)
    local before
    if ${range.version} == versionBefore then before = false else before = changedBefore(r, ${range.version}) end
    if before == nil then before = not isSame(r, cellsBefore) end
    if before then return false end
    for _, k in ipairs(${range.writers}) do if type(replies[k + 1]) ~= 'number' then return k end end
    for j, c in ipairs(commits) do if commitRequests[j] > ${range.after} and changesRange(c, ${range.start}, ${range.end}, ${range.commonBytes}) then return false end end
    return true
  end

  -- Deletes [s, e) from what each key would hold. Returns the number of keys, which may be above MAX_DELETED.
  local function delete(s, e, n, newValues, keys)
    local removed = 0
    local found = call('ZRANGEBYLEX', ORDER, '[' .. s, '(' .. e, 'LIMIT', 0, MAX_DELETED + #changed + #keys + 1)
    load(found)
    local function remove(k)
      if currentCells[k] and newValues[k] ~= false then
        if newValues[k] == nil then keys[#keys + 1] = k end
        newValues[k] = false
        removed = removed + 1
      end
    end
    for j = 1, #found do remove(found[j]) end
    for _, k in ipairs(changed) do if not cellsBefore[k] and isInRange(k, s, e, n) then remove(k) end end
    for j = 1, #keys do
      if newValues[keys[j]] and isInRange(keys[j], s, e, n) then
        newValues[keys[j]] = false
        removed = removed + 1
      end
    end
    return removed
  end

  -- The keys that begin with s and may be among the first "limit", in order. Some of them may be absent by now.
  local function candidates(s, e, n, limit, newValues, keys)
    local own, wanted = {}, limit
    for _, list in ipairs({ changed, keys }) do
      for j = 1, #list do
        local k = list[j]
        if find(k, s, 1, true) == 1 then
          own[#own + 1] = k
          local value = newValues[k]
          if value == false or (value == nil and not currentCells[k]) then wanted = wanted + 1 end
        end
      end
    end
    local found = call('ZRANGEBYLEX', ORDER, '[' .. s, '(' .. e, 'LIMIT', 0, wanted)
    if #own == 0 then return found end
    local stored, isListed = #found, {}
    for _, k in ipairs(found) do isListed[k] = true end
    -- If the store had all wanted keys, at least "limit" of them are still present. Own keys after the last of them
    -- can't be among the first then. Leaving them out usually saves the sort.
    local last = stored == wanted and found[stored]
    for _, k in ipairs(own) do
      if not isListed[k] and not (last and isBelow(last, k, n + 1)) then found[#found + 1], isListed[k] = k, true end
    end
    if #found > stored then table.sort(found, function(a, b) return isBelow(a, b, n + 1) end) end
    return found
  end
  -- Plans the take at BATCH[j]: { kind, start, end, length of their common prefix, limit, suffix, to or false }. Returns
  -- why it is refused, if it is. Values are read one by one, because a few may reach the limit in bytes.
  local function take(j, takes, newValues, keys, put)
    local s, suffix, to, moved = BATCH[j + 1], BATCH[j + 5], BATCH[j + 6], {}
    local limit = max(1, math.min(BATCH[j + 4], ${maxTakenKeys} - takes.keys))
    for _, k in ipairs(candidates(s, BATCH[j + 2], BATCH[j + 3], limit, newValues, keys)) do
      local value = newValues[k]
      if value == nil then
        local r = currentCell(k)
        value = r and sub(r, ${versionBytes + 1})
      end
      if value then
        local key = to and to .. sub(k, #s + 1) .. suffix or k
        if #moved > 0 and takes.bytes + #key + #value > ${maxTakenBytes} then break end
        if #key > KEY_BYTES then return { ${replyKinds.refused}, ${refusals.keyBytes}, k, #key } end
        put(k, false)
        if to then put(key, value) end
        moved[#moved + 1] = key
        moved[#moved + 1] = value
        takes.keys, takes.bytes = takes.keys + 1, takes.bytes + #key + #value
        if #moved == 2 * limit then break end
      end
    end
    takes.taken[#takes.taken + 1] = moved
  end
  createdFunctions = { isUnchanged = isUnchanged, isUnchangedAfter = isUnchangedAfter, delete = delete, take = take, load = load }
  return createdFunctions
end
`
