/**
 * The Lua script that reads keys and ranges of a store in Redis, all at one version. Writes nothing.
 *
 * Arguments: those of `luaOpen.ts`. The `payload` is one of these:
 * - { keys, ranges }. The ranges are one flat list, with start, end, limit (-1 for none) and isReverse of each.
 * - {}, to get only the state of the store.
 *
 * Response: status, time, server, history, version, kept, cells, ranges. The keys that the client's read cache has missed
 * follow. If the store is new or has lost commits, the status is `closed`: only the commit script can begin a history.
 */
import { loadLua, missedLua, openLua } from "./luaOpen.ts"
import { argument, meta, status } from "./scriptLayout.ts"

export const readScriptText = `${openLua}${String.raw`
if isNewHistory then return mpack({ ${status.closed}, now, server }) end
local version, kept = ${meta.version}, ${meta.kept}
local keys, rangeParts = ${argument.payload}[1], ${argument.payload}[2]
if not keys then return mpack({ ${status.done}, now, server, ${meta.history}, version, kept }) end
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
return mpack({ ${status.done}, now, server, ${meta.history}, version, kept, cells, ranges }) .. missed
`}`
