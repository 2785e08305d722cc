/**
 * The parts of the commit script that run when a call opens the store (`KnownStore.ts`), and the decoder of their
 * response. They create a missing store, and begin an epoch if commits may be lost or the client asks for one. Each
 * epoch gets a random name, its *history*, which later calls must name.
 */
import { cycleMillis, maxEpoch, maxLostCommits, maxNumber, numbersPerMilli } from "@weft/domain/core/commits/Version"
import { maxPastEpochs, originKey, originOf } from "@weft/domain/core/StoreIdentity"
import { Value } from "@weft/domain/core/values/Value"
import type { Reader } from "../../shared/msgpack.ts"
import { keysBeforeHashes } from "../keys.ts"
import { fetchLua, redisFormat } from "./luaOpen.ts"
import { argument, luaBytes, meta, nameDigits, status, versionBytes } from "./scriptLayout.ts"

/** The number of versions in an epoch. */
const epoch = maxNumber + 1

/** Begins a history if the call needs one. Sets `history`, `versionBefore` and `version`. */
export const historyLua = String.raw`
if ${argument.opens} and meta then
  -- A store in another place than the client expects is left alone.
  local isExpected = ${argument.opens} == '' or ${argument.opens} == sub(${meta.place}, 1, ${nameDigits})
  isNewHistory = isExpected and (isNewHistory or floor(${meta.version} / ${epoch}) <= floor(${argument.seenVersion} / ${epoch}))
end
if isNewHistory then
  local top = max(meta and ${meta.version} or -1, ${argument.seenVersion})
  -- As Version.nextEpoch. A new store takes its number from the clock, too: the server may have lost an earlier one.
  local first = math.fmod(now, ${cycleMillis}) * ${numbersPerMilli} + min(floor(top / ${epoch}) + 1, ${maxEpoch}) * ${epoch}
  -- The last epoch skips the lost versions instead. The clock makes two starts of one copy differ.
  if top >= ${maxEpoch} * ${epoch} then first = top + ${maxLostCommits} + math.fmod(first, ${maxLostCommits}) end
  -- A server gets a new random name at each start, and begins no two histories with one version in one microsecond.
  ${meta.server}, ${meta.history} = server, sub(redis.sha1hex(mpack({ server, time, first })), 1, ${nameDigits})
  if meta then
    local _, spaces = string.gsub(${meta.place}, ' ', ' ')
    if spaces >= ${2 * maxPastEpochs + 2} then ${meta.place} = string.gsub(${meta.place}, '^(%w+ %d+) %d+ %d+', '%1') end
    ${meta.place} = ${meta.place} .. format(' %.0f %.0f', ${meta.version}, first)
  else
    ${meta.format}, ${meta.hashes} = ${redisFormat}, #KEYS - ${keysBeforeHashes}
    ${meta.versionWatermark}, ${meta.uses}, ${meta.clients} = 0, 0, 0
    ${meta.place} = format('%s %.0f %.0f', ${meta.history}, now, first)
  end
  ${meta.version}, ${meta.kept}, ${meta.expiring}, ${meta.unpublished}, ${meta.bytes} = first, first, first, first, 0
  ${meta.priorityVersion}, ${meta.tickets} = first, 0
end
local history, versionBefore, version = ${meta.history}, ${meta.version}, ${meta.version}
`

/** Ends a call that opens the store. */
export const openedLua = String.raw`
if ${argument.opens} then
  local wanted = { '${luaBytes(originKey)}' }
  ${fetchLua("wanted", "0", "1")}
  return mpack({ ${status.done}, now, server, history, version, ${meta.place}, meta and 0 or 1, sub(fetched[1] or '', ${versionBytes + 1}) })
end`

/** Reads that response from its history on. */
export const readOpened = (from: Reader) => {
  const [history, version, place, isNew, origin] = [from.text(), from.number(), from.text(), from.number(), from.text()]
  const [name, createdMillis, ...bounds] = place.split(" ")
  return {
    history,
    version,
    place: { name: name!, epochBounds: bounds.map(Number) },
    origin: origin === "" ? undefined : originOf({ value: new Value(Buffer.from(origin, "latin1")) }),
    createdMillis: Number(createdMillis),
    isNew: isNew === 1
  }
}
