/**
 * Lists the commands that the Redis user of a store must be allowed to run, and checks the user's ACL for them when a
 * store opens. So one error names all missing permissions. docs/operations/redis.md lists them, too.
 */
import { Refusal } from "../redisError.ts"
import type { Client } from "./Link.ts"

/** Each command as a call that is well-formed. KEY stands for a key of the store. */
export const neededCommands = [
  "EVAL x 0",
  "EVALSHA x 0",
  "EXISTS KEY",
  "HDEL KEY x",
  "HGET KEY x",
  "HMGET KEY x",
  "HSET KEY x x",
  "INFO",
  "PING",
  "TIME",
  "XADD KEY * x x",
  "XRANGE KEY - +",
  "XREAD BLOCK 1 STREAMS KEY 0",
  "XREVRANGE KEY + -",
  "XTRIM KEY MINID 0",
  "ZADD KEY 0 x",
  "ZRANGE KEY 0 0",
  "ZRANGEBYLEX KEY - +",
  "ZREM KEY x",
  "ZREVRANGEBYLEX KEY + -"
]

/** The same for what a cluster needs in addition. */
export const clusterCommands = ["ASKING", "CLUSTER SLOTS"]

/** Returns the name that an ACL has for the command of a call, such as `cluster|slots`. */
export const aclName = (call: string): string =>
  call
    .split(" ", call.startsWith("CLUSTER") ? 2 : 1)
    .join("|")
    .toLowerCase()

/**
 * ARGV[1] has the calls, and ARGV[2] the keys, as JSON. Returns the indexes of the calls that the user may not make,
 * those of the calls that the server does not know, and whether a script gets the server's replication id (`serverLua`).
 * Each command is tested on the first key. The other keys are tested only with HGET and HSET. That is enough, because
 * an ACL gives permission to read or to write a key, whatever the command.
 */
const checkScript = `
local denied, unknown, keys = {}, {}, cjson.decode(ARGV[2])
for i, call in ipairs(redis.acl_check_cmd and cjson.decode(ARGV[1]) or {}) do
  local count = not string.find(call, ' KEY%f[%W]') and 1 or string.find(call, '^H[GS]ET ') and #keys or math.min(#keys, 1)
  for j = 1, count do
    local words = {}
    for word in string.gmatch(call, '%S+') do words[#words + 1] = word == 'KEY' and keys[j] or word end
    local isKnown, isAllowed = pcall(redis.acl_check_cmd, unpack(words))
    if not (isKnown and isAllowed) then
      table.insert(isKnown and denied or unknown, i - 1)
      break
    end
  end
end
local info = redis.pcall('INFO', 'replication')
return { denied, unknown, type(info) == 'string' and string.find(info, 'master_replid:', 1, true) and 1 or 0 }`

/**
 * Only the replication id shows each failover, and only in the script of a commit is it sure to be that of the server
 * which commits. Behind a host's proxy, the connection outlives a failover.
 */
const withoutServerId =
  "its scripts get no master_replid from INFO, so commits that a failover loses would go unnoticed"

/** Rejects with a `Refusal` that names all commands that the server lacks, or that the user may not run on `keys`. */
export const checkCommands = async (
  ask: Client["ask"],
  keys: ReadonlyArray<string>,
  isCluster: boolean
): Promise<void> => {
  const calls = isCluster ? [...neededCommands, ...clusterCommands] : neededCommands
  const check = ["EVAL", checkScript, "0", JSON.stringify(calls), JSON.stringify(keys)]
  // The cast is safe, because the script returns this.
  const [forbidden, unknown, hasServerId] = (await ask(check)) as [Array<number>, Array<number>, number]
  if (unknown.length > 0)
    throw new Refusal("unsupported", `it lacks ${unknown.map((i) => aclName(calls[i]!)).join(", ")}`)
  if (forbidden.length === 0 && hasServerId === 0) throw new Refusal("unsupported", withoutServerId)
  if (forbidden.length === 0) return
  const denied = forbidden.map((i) => `+${aclName(calls[i]!)}`)
  const pattern = keys[0] === undefined ? "" : ` on the keys ~${keys[0].slice(0, keys[0].lastIndexOf("}") + 1)}*`
  throw new Refusal("denied", `NOPERM: the user needs ${denied.join(" ")}${pattern}`)
}

/** ARGV[1] is 'S' for the shard channels of a cluster, and empty otherwise. */
const channelScript = `
local s = ARGV[1]
for i = 2, #ARGV do
  for _, call in ipairs({ { s .. 'PUBLISH', ARGV[i], '' }, { s .. 'SUBSCRIBE', ARGV[i] }, { s .. 'UNSUBSCRIBE', ARGV[i] } }) do
    if not redis.acl_check_cmd(unpack(call)) then return 0 end
  end
end
return 1`

/** Whether the user may publish on channels, and subscribe to them. `false` if the server does not tell. */
export const mayUseChannels = (
  ask: Client["ask"],
  channels: ReadonlyArray<string>,
  isCluster: boolean
): Promise<boolean> =>
  ask(["EVAL", channelScript, "0", isCluster ? "S" : "", ...channels]).then(
    (allowed) => allowed === 1,
    () => false
  )
