/**
 * The checks by which `Move.run` refuses a move: the target is unsuitable, or a process could not follow the store
 * there. `Target.ts` refuses a target that is in use.
 */
import * as Effect from "effect/Effect"
import type { Backend } from "../../backend/Backend.ts"
import { invalidInput } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { epochOf, maxEpoch } from "../../core/commits/Version.ts"
import { formatEntry } from "../../core/keys/KeyDecode.ts"
import * as Cells from "../../core/MoveCells.ts"
import * as SessionCells from "../../core/sessions/SessionCells.ts"
import { restoreMarker } from "../../core/SystemKeys.ts"
import { maxMetadataBytes } from "../../work/jobs/stored/JobCells.ts"
import { reservedKeyBytes } from "../../work/jobs/stored/newJob.ts"
import { isInMemory } from "../../stm/store/moves/Forwarding.ts"
import type { BackupRecord } from "../backup/backupFormat.ts"
import { allKeys, forEachPage } from "../backup/copyStore.ts"
import { checkLimits } from "../backup/Restorer.ts"
import type { OnCells } from "./Mirror.ts"
import type { Source } from "./Source.ts"

type Service = Backend["Service"]

/** A wait for other processes reads every `pollMillis`, and gives up after `maxWaitMillis`. */
const pollMillis = 100
const maxWaitMillis = 10_000

/**
 * The minimum duration of the readiness check (`awaitReadiness`), in milliseconds. A process without a session learns
 * of a move only at its next commit, and gets this much time for that.
 */
const minReadinessMillis = 1_000

/**
 * A move needs two epochs: one for its copy, and one at the handover. Both are checked at the start, because at the
 * handover it is too late to cancel.
 */
const epochsPerMove = 2

const refusal = (problem: string, advice: string): StoreError =>
  invalidInput(`${problem}. The store stays where it is. ${advice}`)

const needsForce = (problem: string, advice: string): StoreError =>
  invalidInput(`${problem}. The store stays where it is. ${advice}`, { code: "NeedsForce" })

/** Returns the first result that is final, or the last one after `maxWaitMillis`. */
const poll = Effect.fnUntraced(function* <A>(read: Effect.Effect<A, StoreError>, isFinal: (result: A) => boolean) {
  for (let millis = 0; ; millis += pollMillis) {
    const result = yield* read
    if (isFinal(result) || millis >= maxWaitMillis) return result
    yield* Effect.sleep(pollMillis)
  }
})

/** The maximum headroom that a collection reserves below a limit when it adds an item, in bytes. */
const reservedBytes = { keyBytes: reservedKeyBytes, valueBytes: maxMetadataBytes }

/**
 * Returns a check that cells fit into the target. The key and the value of an item grow when a worker takes it. If they
 * had no room for that, the item would block its queue.
 */
export const sizeCheck = (from: Service, to: Service, force: boolean) => {
  const { limits } = to.capabilities
  const smaller = (["keyBytes", "valueBytes"] as const).filter((name) => limits[name] < from.capabilities.limits[name])
  return Effect.fnUntraced(function* (records: ReadonlyArray<BackupRecord>) {
    yield* checkLimits(records, limits)
    if (force) return
    for (const name of smaller) {
      const maxBytes = Math.max(limits[name] - reservedBytes[name], limits[name] / 2)
      const nearLimit = records.find(
        ({ key, value }) => value && (name === "keyBytes" ? key.length : value.size) > maxBytes
      )
      if (nearLimit !== undefined)
        return yield* needsForce(
          `${formatEntry(nearLimit.key)} has little room to grow in the target, whose ${name} is ${limits[name]}`,
          "Raise that limit, or force the move if only maps and sets have such large entries"
        )
    }
  })
}

/** Fails if the target can't replace the source. */
export const refuseUnsuitable = Effect.fnUntraced(function* (
  from: Service,
  to: Service,
  force: boolean,
  onCells: OnCells
) {
  for (const backend of [from, to]) {
    const store = `The store "${backend.capabilities.name}"`
    if (isInMemory(backend)) return yield* refusal(`${store} is in memory`, "Use a backup and a restore")
    if (backend.raiseEpoch === undefined) return yield* refusal(`${store} has no \`raiseEpoch\``, "Use an export")
    const { version } = yield* backend.read({ keys: [Cells.fence], ranges: [] })
    if (epochOf(version) + epochsPerMove > maxEpoch)
      return yield* refusal(
        `${store} has fewer than ${epochsPerMove} epochs left (maxEpoch is ${maxEpoch})`,
        "Use an export"
      )
  }
  if ((yield* from.read({ keys: [restoreMarker], ranges: [] })).cells[0] !== undefined)
    return yield* refusal("The source has only a part of a backup, or of another move", "Finish that first")
  if (to.capabilities.rules < from.capabilities.rules)
    return yield* refusal("The target implements an older contract than the store", "Upgrade it")
  if (from.capabilities.hasInbox === true && from.external === undefined)
    return yield* refusal("A server can't wait for the SQL transactions of its database", "Name the database itself")
  if (!force && (yield* from.external?.isInUse ?? Effect.succeed(false)))
    return yield* needsForce(
      "The store shares transactions with your SQL (PostgresTx or add_job), and your tables would stay behind",
      "Force the move if these calls may fail from then on"
    )
  if (!force && to.capabilities.isDiskless === true)
    return yield* needsForce(
      "The target keeps nothing on disk, so a restart of its server would lose the whole store",
      "Turn on its persistence, or force the move if the data may be lost"
    )
  if (from.capabilities.durability === "memory")
    yield* Effect.logWarning(
      "The old location may lose its last commits in a crash, and with them the fence of this move. A process with the old URL would then use the old data. So give all processes the new URL soon"
    )
  const { limits } = to.capabilities
  const smaller = (["keyBytes", "valueBytes", "requestBytes", "requestWrites", "deleteRangeKeys"] as const)
    .filter((name) => limits[name] < from.capabilities.limits[name])
    .map((name) => `${name} is ${limits[name]}`)
  if (smaller.length === 0) return
  // Each kind of store has other default limits. So a smaller limit is a reason to refuse only if a cell does not fit.
  const check = sizeCheck(from, to, force)
  yield* forEachPage(from, allKeys, ({ records }) => Effect.flatMap(check(records), () => onCells(records.length)))
  yield* Effect.logWarning(
    `The target has smaller limits: ${smaller.join(", ")}. The current data fits, but larger writes will fail there`
  )
})

/**
 * The readiness check: waits until each session has sent a heartbeat since the copy was announced. Its process then
 * knows of the move, and can veto it. A session that stays silent counts as dead.
 */
export const awaitReadiness = ({ backend, fenceVersion }: Source): Effect.Effect<unknown, StoreError> => {
  const read = backend.read({ keys: [], ranges: [SessionCells.rangeOf(SessionCells.prefixes.heartbeat, undefined)] })
  const allResponded = poll(read, ({ ranges }) => ranges[0]!.every(({ cell }) => cell.version > fenceVersion))
  return Effect.delay(allResponded, minReadinessMillis)
}

/**
 * Fails if a process vetoes the move, by a cell that says that it has not opened the target. A forced move only
 * logs these processes.
 */
export const refuseIfVetoed = Effect.fnUntraced(function* ({ backend, fence }: Source, force: boolean) {
  const read = Effect.map(backend.read({ keys: [], ranges: [Cells.objections] }), ({ ranges }) =>
    ranges[0]!.map(({ cell }) => Cells.objectionOf(cell))
  )
  const vetoes = yield* poll(read, (all) => all.every(({ hasFailed }) => hasFailed))
  if (vetoes.length === 0) return
  const names = [...new Set(vetoes.map(({ process }) => process))].sort()
  const problem = `These processes can't open the location "${fence!.name}", so they could not follow: ${names.join(", ")}`
  if (force) return yield* Effect.logWarning(`${problem}. Restart them with the new URL`)
  return yield* needsForce(
    problem,
    "Their logs say why. Configure the location for them, or force the move and restart them"
  )
})
