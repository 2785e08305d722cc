/**
 * The Lua script that reads keys and ranges of a store in Redis, all at one version. Writes nothing.
 *
 * Arguments: those of `luaOpen.ts`. The payload is a list of keys and a list of ranges, or nothing to get only the state of
 * the store. The ranges are one flat list, with start, end, limit (-1 for none) and isReverse of each.
 *
 * Response: status, time, server, history, version, kept, the keys of each range, and the cells of all keys and ranges.
 * The keys that the client's read cache has missed follow. If the store is new or has lost commits, the status is
 * `closed`: only the commit script can begin a history.
 */
import { cellsLua, missedLua, openLua } from "./luaOpen.ts"
import { meta, status } from "./scriptLayout.ts"

export const readScriptText = `${openLua("keys, ranges")}${String.raw`
if isNewHistory then return mpack({ ${status.closed}, now, server }) end
local version, kept = ${meta.version}, ${meta.kept}
if not keys then return mpack({ ${status.done}, now, server, ${meta.history}, version, kept }) end
${missedLua("version")}
local keysByRange, count = {}, #keys
for j = 1, #ranges, 4 do
  local found
  if ranges[j + 3] then
    found = call('ZREVRANGEBYLEX', ORDER, '(' .. ranges[j + 1], '[' .. ranges[j], 'LIMIT', '0', ranges[j + 2])
  else
    found = call('ZRANGEBYLEX', ORDER, '[' .. ranges[j], '(' .. ranges[j + 1], 'LIMIT', '0', ranges[j + 2])
  end
  keysByRange[#keysByRange + 1] = found
  for t = 1, #found do keys[count + t] = found[t] end
  count = count + #found
end
local cells = keys
if count > 0 then
${cellsLua}
  cells = fetch(keys)
end
return mpack({ ${status.done}, now, server, ${meta.history}, version, kept, keysByRange, cells }) .. missed
`}`
