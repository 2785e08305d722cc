/** The Lua script that reads keys and ranges of a store in Redis, all at one version. Writes nothing. */
import { loadLua, missedLua, openLua } from "./luaOpen.ts"

/**
 * ARGUMENT[6]: { keys, { start, end, limit, isReverse, ... } }, or {} for only the state of the store. A store that has to
 * be opened first, because it is new or has lost commits, answers 2.
 */
export const readScriptText = `${openLua}${String.raw`
if isNewHistory then return mpack({ 2, now, server }) end
local version, kept = meta[3], meta[5]
local keys, rangeParts = ARGUMENT[6][1], ARGUMENT[6][2]
if not keys then return mpack({ 0, now, server, meta[2], version, kept }) end
${loadLua}${missedLua("version")}
local cells, ranges, keysByRange, asked = {}, {}, {}, #keys
for j = 1, #rangeParts, 4 do
  local found
  if rangeParts[j + 3] then
    found = call('ZREVRANGEBYLEX', ORDER, '(' .. rangeParts[j + 1], '[' .. rangeParts[j], 'LIMIT', 0, rangeParts[j + 2])
  else
    found = call('ZRANGEBYLEX', ORDER, '[' .. rangeParts[j], '(' .. rangeParts[j + 1], 'LIMIT', 0, rangeParts[j + 2])
  end
  keysByRange[#keysByRange + 1] = found
  for t = 1, #found do keys[#keys + 1] = found[t] end
end
load(keys)
for j = 1, asked do cells[j] = currentCells[keys[j]] end
for _, found in ipairs(keysByRange) do
  local flat = {}
  for t = 1, #found do
    flat[2 * t - 1] = found[t]
    flat[2 * t] = currentCells[found[t]]
  end
  ranges[#ranges + 1] = flat
end
return mpack({ 0, now, server, meta[2], version, kept, cells, ranges }) .. missed
`}`
