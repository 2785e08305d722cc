/**
 * Lua functions that check ranges of keys and delete them. They are a part of the script that commits a batch in Redis.
 *
 * The check of a range has these elements, from `BATCH[r]` on:
 * - `start`, `end`, `commonBytes`: its bounds, and the length of their common prefix
 * - `version`: the version at which it was read
 * - `after`: the last earlier request of this batch whose writes the read has seen, or `noRequest`
 * - `entries`: the key and the version of each entry that was read, or `false`
 * - `writers`: the indexes of the requests up to `after` that may write in the range
 */
import { digitsOf, meta, range, room, smallMap } from "./scriptLayout.ts"

/** For a commit with at least this many keys, one search in all its keys is faster than one in each. */
const manyKeys = 8

/** Sets `isBelow` and `writtenWith`, which ranges and takes need. */
export const prefixesLua = String.raw`
-- Whether the string a sorts before b, given that they are equal before byte i. Each call of a function is slow, so it
-- compares four bytes at once while it can.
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
-- writtenWith finds the keys in the list written that begin with a prefix. It returns them as a linked list: the
-- position of the last such key, and a table that leads from each position to the previous one. 0 ends the list.
-- If each request searched all written keys, the time would grow with the square of the batch. So there is an index for
-- each length of a prefix, to which each call adds the keys that were written since.
local indexes = ${smallMap}
local function writtenWith(prefix)
  local n = #prefix
  local index = indexes[n] or { ${smallMap}, { ${room(4)} } }
  indexes[n] = index
  local last, previous = index[1], index[2]
  for j = #previous + 1, #written do
    local p = sub(written[j], 1, n)
    previous[j], last[p] = last[p] or 0, j
  end
  return last[prefix] or 0, previous
end
`

/** Sets `checkRange` and `deleteRange`. */
export const rangesLua = String.raw`
-- Whether a key is in [s, e). All three have their first n bytes in common.
local function isBetween(k, s, e, n) return not isBelow(k, s, n + 1) and isBelow(k, e, n + 1) end
-- The keys in [s, e) that this batch has written, each once.
local function writtenIn(s, e, n)
  if #written == 0 then return {} end
  local keys, isSeen = {}, {}
  local j, previous = writtenWith(sub(s, 1, n))
  while j > 0 do
    local k = written[j]
    if not isSeen[k] and isBetween(k, s, e, n) then keys[#keys + 1] = k end
    isSeen[k], j = true, previous[j]
  end
  return keys
end

-- recent has the entries of the stream TOUCHED after the version loadedFrom, still encoded. decoded has the commits of
-- those entries that a check has had to decode.
local recent, decoded, loadedFrom = {}, {}, versionBefore
-- For each commit with many keys, all its keys joined into one string, so that one search covers them.
local joinedKeys = {}
-- Whether a commit before this batch has changed a key of a range since the range was read. Returns nil if the log
-- cannot tell: it has forgotten these commits, or the range was read at a later version than the log has.
local function changedBefore(r)
  local since, s, e, n = ${range.version}, ${range.start}, ${range.end}, ${range.commonBytes}
  if since > versionBefore or since < ${meta.kept} then return nil end
  if since == versionBefore then return false end
  if since < loadedFrom then
    for _, entry in ipairs(call('XREVRANGE', TOUCHED, ${digitsOf("loadedFrom")}, ${digitsOf("since + 1")})) do recent[#recent + 1] = entry[2][2] end
    loadedFrom = since
  end
  -- All keys of the range begin with the common prefix of its bounds. A plain search for these bytes rules out most
  -- entries before they are decoded, and then most commits.
  local common = sub(s, 1, n)
  for i, entry in ipairs(recent) do
    if find(entry, common, 1, true) then
      decoded[i] = decoded[i] or munpack(entry)
      for _, c in ipairs(decoded[i]) do
        if c[1] > since and #c > ${manyKeys} then joinedKeys[c] = joinedKeys[c] or table.concat(c, '', 2) end
        if c[1] > since and (#c <= ${manyKeys} or find(joinedKeys[c], common, 1, true)) then
          for j = 2, #c do if find(c[j], common, 1, true) == 1 and isBetween(c[j], s, e, n) then return true end end
        end
      end
    end
  end
  return false
end

-- For each key, changedBy has the number of the last commit of this batch that has changed it. The table is filled only
-- when needed. The local noted counts the commits that it covers so far.
local changedBy, noted = {}, 0
-- Whether a commit of this batch has changed a key of a range. count says how many of the first commits to ignore.
local function changedAfter(r, count)
  if count >= #commits then return false end
  for i = noted + 1, #commits do
    for j = 2, #commits[i] do changedBy[commits[i][j]] = i end
  end
  noted = #commits
  local j, previous = writtenWith(sub(${range.start}, 1, ${range.commonBytes}))
  while j > 0 do
    local k = written[j]
    if (changedBy[k] or 0) > count and isBetween(k, ${range.start}, ${range.end}, ${range.commonBytes}) then return true end
    j = previous[j]
  end
  return false
end

-- Whether a range has exactly the entries that were read. With isBefore, it looks at the store as it was before this
-- batch, and otherwise as the batch has left it so far.
local function isSame(r, isBefore)
  local entries = ${range.entries}
  if not entries then return false end
  local left = #entries / 2
  local own = writtenIn(${range.start}, ${range.end}, ${range.commonBytes})
  local keys = call('ZRANGEBYLEX', ORDER, '[' .. ${range.start}, '(' .. ${range.end}, 'LIMIT', '0', format('%d', left + #own + 1))
  if #keys + #own == 0 then return left == 0 end
  local versions = {}
  for j = 1, #entries, 2 do versions[entries[j]] = entries[j + 1] end
  load(keys)
  for _, k in ipairs(own) do if not cellsBefore[k] then keys[#keys + 1] = k end end
  for _, k in ipairs(keys) do
    local cell = cells[k]
    if isBefore and cellsBefore[k] ~= nil then cell = cellsBefore[k] end
    if cell then
      if versions[k] ~= sunpack('>d', cell) then return false end
      left = left - 1
    end
  end
  return left == 0
end

-- Returns whether a range is unchanged. If it was read on top of a request of this batch that writes in it and did not
-- take effect, returns the index of that request.
function checkRange(r)
  local since, before = ${range.version}, changedBefore(r)
  if ${range.after} < 0 then
    if since > version or (before == nil and since < versionBefore) then return isSame(r, false) end
    return not before and not changedAfter(r, max(0, since - versionBefore))
  end
  if before == nil then before = not isSame(r, true) end
  if before then return false end
  for _, k in ipairs(${range.writers}) do if type(replies[k + 1]) ~= 'number' then return k end end
  local count = #commits
  while count > 0 and commitRequests[count] > ${range.after} do count = count - 1 end
  return not changedAfter(r, count)
end

-- Deletes the keys in [s, e), and returns their number. If that is above MAX_DELETED, some keys may be left, and the
-- caller refuses the request.
function deleteRange(s, e, n)
  local own, removed = writtenIn(s, e, n), 0
  local keys = call('ZRANGEBYLEX', ORDER, '[' .. s, '(' .. e, 'LIMIT', '0', MAX_DELETED + #own + 1)
  load(keys)
  for _, k in ipairs(own) do keys[#keys + 1] = k end
  for _, k in ipairs(keys) do
    if cells[k] then
      put(k, false)
      removed = removed + 1
    end
  end
  return removed
end
`
