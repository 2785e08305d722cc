/**
 * The Lua script that returns the versions of many stores on one primary, for `Poll.ts`. Writes nothing.
 *
 * Arguments: the key `meta` of each store. The script does not declare them as keys, because a cluster refuses a call
 * whose declared keys are in several slots. A server that refuses undeclared keys only makes each store read by itself.
 *
 * Response: the name of the server, its time, and the version of each store. A version is null unless the store is
 * here, and was last written on this server. Otherwise the store must be opened, or has an error to report.
 */
import { redisFormat, serverLua } from "./luaOpen.ts"
import { meta, metaStructUpToVersion } from "./scriptLayout.ts"

export const versionsScriptText = String.raw`#!lua flags=no-writes,allow-cross-slot-keys
local call, find, sub, floor = redis.call, string.find, string.sub, math.floor
${serverLua}
local versions = {}
for i, key in ipairs(ARGV) do
  local meta = redis.pcall('HGET', key, '')
  versions[i] = false
  if type(meta) == 'string' and string.byte(meta) == ${redisFormat} then
    local _, _, ${meta.server}, _, _, ${meta.version} = struct.unpack('${metaStructUpToVersion}', meta)
    versions[i] = ${meta.server} == server and ${meta.version}
  end
end
return { server, now, versions }
`
