/**
 * Exports and imports the jobs of a `DJobs` queue as lines of text. Each line is a job, with its id, its value and its
 * state. A large value has a line of its own, before all jobs. The rows of the inbox come last.
 */
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type { Collection } from "../../data/collections/base/Collection.ts"
import * as InboxCells from "../../core/InboxCells.ts"
import { type Key, keysWithin, onlyKey } from "../../core/keys/Key.ts"
import { encodePart } from "../../core/keys/KeyCodec.ts"
import { decode } from "../../core/keys/KeyDecode.ts"
import { jsonOf, jsonValue } from "../../core/values/JsonValue.ts"
import { rowOf } from "../../work/jobs/operations/inboxRows.ts"
import { JobCells, marker, withoutRun } from "../../work/jobs/stored/JobCells.ts"
import type { JobMetadata } from "../../work/jobs/stored/JobValue.ts"
import { controlsKey, controlsOf } from "../../work/jobs/stored/limits/controls.ts"
import * as Gates from "../../work/jobs/stored/limits/gates.ts"
import { groupOf } from "../../work/jobs/stored/newJob.ts"
import { isSentId, OutboxCells } from "../../work/jobs/stored/OutboxCells.ts"
import { StoredFailure } from "../../work/jobs/stored/outputs/FailureLog.ts"
import { Output } from "../../work/jobs/stored/outputs/outputCodec.ts"
import { Death, OnDeadQueue } from "../../work/jobs/stored/states/OnDeadQueue.ts"
import { childKey, StoredChild } from "../../work/jobs/stored/states/flows.ts"
import { nextTimeOf } from "../../work/jobs/stored/states/schedules.ts"
import { StoredSchedule, StoredSet, withoutImpliedZone } from "../../work/jobs/stored/times/StoredSchedule.ts"
import { Controls } from "../../work/jobs/types/ControlTypes.ts"
import { JobRef, StoredGroup } from "../../work/jobs/types/JobSchemas.ts"
import { KeyOf } from "../../data/schema/keys/Key.ts"
import type { Item, TxView } from "../../stm/kernel/TxView.ts"
import { type Layout, type Line, storedValue as value, wholeValue } from "./Layout.ts"

const optionalCount = Schema.optionalKey(Schema.Int)
const optionalMillis = Schema.optionalKey(Schema.Finite)

const jobLinks = Schema.optionalKey(Schema.Array(Schema.Struct({ ...JobRef.fields, index: Schema.Int })))
const flag = Schema.optionalKey(Schema.Literal(true))

/**
 * The fields of `JobMetadata`, which explains each of them, in the order in which a line has them. The fields of a
 * current run are not exported.
 */
const metadata = {
  name: Schema.optionalKey(Schema.String),
  serial: optionalCount,
  lastSerial: optionalCount,
  priority: Schema.Finite,
  added: Schema.Finite,
  ready: Schema.Finite,
  delayedAt: optionalMillis,
  setAside: optionalMillis,
  triedBy: Schema.optionalKey(Schema.Array(Schema.Int)),
  failures: optionalCount,
  firstFailed: optionalMillis,
  crashes: optionalCount,
  interruptions: optionalCount,
  postponements: optionalCount,
  failure: Schema.optionalKey(Schema.String),
  logged: optionalCount,
  retried: optionalMillis,
  prefix: Schema.optionalKey(Schema.String),
  trace: Schema.optionalKey(Schema.String),
  progress: Schema.optionalKey(Schema.Json),
  result: Schema.optionalKey(Output),
  checkpoint: Schema.optionalKey(Output),
  forgiven: optionalCount,
  uniqueUntil: optionalMillis,
  /** Only of a completed job. */
  started: optionalMillis,
  timeout: optionalMillis,
  cancel: Schema.optionalKey(Schema.Literals(["cancelled", "removed"])),
  schedule: Schema.optionalKey(StoredSchedule),
  scheduled: optionalMillis,
  isLastAttempt: flag,
  startBy: optionalMillis,
  dueBy: optionalMillis,
  startWithin: optionalMillis,
  maxAttempts: optionalCount,
  keepResult: optionalMillis,
  hasNext: flag,
  follows: Schema.optionalKey(Schema.Struct({ isDelayed: flag, replaces: flag })),
  group: Schema.optionalKey(StoredGroup),
  permit: optionalCount,
  position: optionalCount,
  isHeld: flag,
  since: optionalMillis,
  children: optionalCount,
  parents: jobLinks,
  notifiedParents: jobLinks
} satisfies Record<Exclude<keyof JobMetadata, OtherFields>, Schema.Constraint>

type OtherFields = "backlog" | "wakesSchedule" | "ended" | "finished" | "postponed" | "session" | "state" | "valueBytes"

/** An active job is exported as waiting, so it comes right before the waiting jobs. */
const listsInExportOrder = [
  "active",
  "waiting",
  "delayed",
  "blocked",
  "completed",
  "dead",
  "cancelled",
  "used"
] as const

const unfinished = Schema.Literals(["waiting", "delayed", "blocked"])
const finished = Schema.Literals(["completed", "dead", "cancelled"])

/**
 * Returns the metadata of an active job as it is exported: without its current run. If the job was cancelled during
 * that run, it is exported as delayed and due. The scheduler of the importing store then ends it, and notifies its
 * group and its parents. The import can't do that itself, because their lines may come later.
 */
const withoutCurrentRun = (active: JobMetadata): JobMetadata => {
  const { postponed, ...metadata } = withoutRun(active)
  if (metadata.cancel !== undefined) return { ...metadata, state: "delayed" }
  return postponed === undefined
    ? { ...metadata, state: "waiting" }
    : { ...metadata, state: "delayed", ready: postponed }
}

/**
 * Keeps an imported job from bypassing the *gate* of its group, the cell that pauses the group or limits its rate. A
 * job that was active is exported as waiting, although its gate may be closed. So a waiting job of such a group is
 * imported as delayed and due. The scheduler then checks the gate before the job may run.
 */
const delayIfGated = (tx: TxView, { groups }: JobCells, metadata: JobMetadata): JobMetadata => {
  const { group, state } = metadata
  if (state !== "waiting" || group === undefined) return metadata
  const isGated = group.rateLimit !== undefined || tx.get(groups.gateKey(group.key)) !== undefined
  return isGated ? { ...metadata, state: "delayed" } : metadata
}

/**
 * Drops the fields that are `undefined`. A value that this process has written itself may still have them, but the same
 * value decoded from its bytes does not, and both must give the same line.
 */
const withoutUndefined = (fields: unknown): object => JSON.parse(JSON.stringify(fields))

/** A row of the inbox must be a JSON object. With any other row, the view `inbox` of PostgreSQL would fail. */
const isJsonObject = (text: string): boolean =>
  text.startsWith("{") && Result.isSuccess(Result.try(() => JSON.parse(text)))

/** Returns the Schema of all lines. */
const makeLineSchema = (id = Schema.String, valueBytes = Schema.Int) =>
  Schema.Union([
    Schema.Struct({ id, state: unfinished, value, ...metadata }),
    Schema.Struct({ id, state: finished, value, ...metadata, finished: Schema.Finite }),
    // A job whose value has a line of its own.
    Schema.Struct({ id, state: unfinished, valueBytes, ...metadata }),
    Schema.Struct({ id, state: finished, valueBytes, ...metadata, finished: Schema.Finite }),
    Schema.Struct({ valueOfJob: id, serial: Schema.Int, value }),
    // The job is gone, but its id is still taken, or its result is kept.
    Schema.Struct({ id, state: Schema.Literal("used"), ended: finished, ...metadata, finished: optionalMillis }),
    // A child of the job with this id.
    Schema.Struct({ id, index: Schema.Int, child: StoredChild }),
    // A failure of the job with this id.
    Schema.Struct({ id, index: Schema.Int, failed: StoredFailure }),
    Schema.Struct({ scheduleSet: Schema.String, declared: StoredSet }),
    // Another queue whose jobs may keep results of this one.
    Schema.Struct({ parentQueue: Schema.String }),
    Schema.Struct({ controls: Schema.Struct({ ...Controls.fields, writtenMillis: optionalMillis }) }),
    // The controls of a group, and its latest starts.
    Schema.Struct({ ofGroup: Schema.String, gate: Gates.Gate }),
    // Whether the queue has an `onDead` handler, and the dead jobs for which that handler has still to run.
    Schema.Struct({ hasOnDead: Schema.Literal(true) }),
    Schema.Struct({ valueOfDeath: Schema.String, value }),
    Schema.Struct({ death: Death }),
    // A job in the outbox for another partition, and the receipt for the last jobs that have arrived from a partition.
    Schema.Struct({
      sent: Schema.String.check(Schema.makeFilter(isSentId, { expected: "the id of a sent job" })),
      value
    }),
    Schema.Struct({ fromPartition: Schema.Int, receipt: Schema.Array(Schema.String) }),
    // A row of the inbox. Its JSON is a string, because JavaScript would round large numbers.
    Schema.Struct({
      inbox: Schema.String.check(Schema.makeFilter(isJsonObject, { expected: "the JSON of an object" }))
    })
  ])

/** Stores a row of the inbox. Its position sorts before that of any row that SQL adds, in whatever epoch. */
const writeInboxRow = (tx: TxView, queue: string, json: string, index: number): void => {
  const value = InboxCells.rowValue(json)
  const { error, id } = rowOf(value)
  const position = encodePart(String(index).padStart(InboxCells.positionLength, "0"))
  tx.set(InboxCells.rowKey(queue, error === undefined ? "waiting" : "refused", position), value)
  tx.set(InboxCells.idKey(queue, id, position), InboxCells.idValue())
}

const addControls = (tx: TxView, key: Key, imported: Controls): void => {
  const { isPaused, ...stored } = controlsOf(tx, key)
  tx.set(key, jsonValue({ ...imported, ...stored, isPaused: isPaused || imported.isPaused }))
}

/** Returns the line of a cell. */
const lineOfCell = (
  cells: JobCells,
  onDeadQueue: OnDeadQueue,
  outbox: OutboxCells,
  controls: Key,
  { key, value: stored }: Item
): Line => {
  if (key.startsWith(InboxCells.all.start)) return { inbox: InboxCells.textOf(stored) }
  if (key === controls) return { controls: withoutUndefined(jsonOf(stored)) }
  if (key === onDeadQueue.wanted) return { hasOnDead: true }
  if (key.startsWith(onDeadQueue.list)) return { death: jsonOf(stored) }
  if (key.startsWith(onDeadQueue.values))
    return { valueOfDeath: decode(key.slice(onDeadQueue.values.length))[0], value: stored }
  if (key.startsWith(outbox.jobs)) return { sent: outbox.jobAt(key).id, value: stored }
  if (key.startsWith(outbox.receipts))
    return { fromPartition: decode(key.slice(outbox.receipts.length))[0], receipt: jsonOf(stored) }
  if (key.startsWith(cells.groups.gates)) {
    const [ofGroup] = decode(key.slice(cells.groups.gates.length))
    return { ofGroup, gate: withoutUndefined({ ...(jsonOf(stored) as Gates.Gate), lapse: undefined }) }
  }
  if (key.startsWith(cells.values)) {
    const [valueOfJob, serial] = decode(key.slice(cells.values.length))
    return { valueOfJob, serial, value: stored }
  }
  if (key.startsWith(cells.parentQueues)) return { parentQueue: decode(key.slice(cells.parentQueues.length))[0] }
  if (key.startsWith(cells.scheduleSets))
    return { scheduleSet: decode(key.slice(cells.scheduleSets.length))[0], declared: jsonOf(stored) }
  if (key.startsWith(cells.children)) {
    const [id, , index] = decode(key.slice(cells.children.length))
    return { id, index, child: withoutUndefined(jsonOf(stored)) }
  }
  if (key.startsWith(cells.failures.prefix)) {
    const [id, index] = decode(key.slice(cells.failures.prefix.length))
    return { id, index, failed: withoutUndefined(jsonOf(stored)) }
  }
  const { id, metadata, value } = cells.jobAt({ key, value: stored })
  const { state, ...rest } = metadata.state === "active" ? withoutCurrentRun(metadata) : metadata
  // The format has no field for an implied zone. The importing store finds it by the next time (`withZoneAt`).
  const schedule = rest.schedule && withoutImpliedZone(rest.schedule)
  // A schedule with a backlog is exported as due, and finds out again whether it must wait.
  const woken = { ready: nextTimeOf(metadata), backlog: undefined }
  const fields = { ...rest, schedule, wakesSchedule: undefined, ...(schedule && woken) }
  return { id, state, ...(value === undefined ? {} : { value }), ...withoutUndefined(fields) }
}

/** Returns the function that finds the cell of a line. */
const makeCellOf = (cells: JobCells, onDeadQueue: OnDeadQueue, outbox: OutboxCells) => {
  const ids = new KeyOf<string>(Schema.String, `job queue ${JSON.stringify(cells.name)}`)
  return (line: Line) => {
    const {
      child,
      failed,
      follows,
      index,
      ofGroup,
      parentQueue,
      scheduleSet,
      serial,
      valueOfJob,
      id = valueOfJob
    } = line
    if (line["hasOnDead"] === true) return onDeadQueue.wanted
    if (line["death"] !== undefined) return onDeadQueue.keyOf(line["death"])
    if (line["valueOfDeath"] !== undefined) return ids.encodeOwn(onDeadQueue.values, line["valueOfDeath"])
    if (line["sent"] !== undefined) return ids.encodeOwn(outbox.jobs, line["sent"])
    if (line["receipt"] !== undefined) return outbox.receiptKey(line["fromPartition"])
    if (scheduleSet !== undefined) return ids.encodeOwn(cells.scheduleSets, scheduleSet)
    if (parentQueue !== undefined) return ids.encodeOwn(cells.parentQueues, parentQueue)
    if (ofGroup !== undefined) return cells.groups.gateKey(groupOf(ofGroup).key)
    if (id === undefined) return controlsKey(cells.name)
    const key = ids.encodeOwn(cells.jobs, id)
    if (valueOfJob !== undefined) return cells.valueKey(id, serial)
    if (failed !== undefined) return cells.failures.keyOf(id, index)
    if (child !== undefined) return childKey({ queue: cells.name, id }, child.state !== "pending", index)
    return follows === undefined ? key : cells.next + encodePart(id)
  }
}

export const jobLayout = (base: Collection<any>): Layout => {
  const cells = new JobCells(base.name)
  const onDeadQueue = new OnDeadQueue(base.name)
  const outbox = new OutboxCells(base.name)
  const cellOf = makeCellOf(cells, onDeadQueue, outbox)
  const controls = controlsKey(base.name)
  const schema = makeLineSchema()
  const storedJob = (tx: TxView, { follows, id }: Line) =>
    follows === undefined ? cells.getJob(tx, id) : cells.nextWithId(tx, id)
  return {
    ranges: [
      onlyKey(controls),
      keysWithin(cells.groups.gates),
      keysWithin(cells.values),
      ...listsInExportOrder.map((list) => keysWithin(cells.lists[list])),
      keysWithin(cells.children),
      keysWithin(cells.parentQueues),
      keysWithin(cells.scheduleSets),
      keysWithin(cells.failures.prefix),
      keysWithin(onDeadQueue.prefix),
      keysWithin(outbox.jobs),
      keysWithin(outbox.receipts),
      InboxCells.rangeOf(base.name)
    ],
    schemaOf: () => schema,
    pathOf: wholeValue,
    read: (item) => lineOfCell(cells, onDeadQueue, outbox, controls, item),
    cellOf,
    prefetch: (tx, lines) =>
      JobCells.prefetchJobs(
        tx,
        lines.flatMap(({ id, state }) => (state === undefined ? [] : [[cells, id] as const])),
        [],
        lines.flatMap(({ group, state }) =>
          group === undefined || state !== "waiting" ? [] : [cells.groups.gateKey(group.key)]
        )
      ),
    otherContent: [outbox.jobs, onDeadQueue.list],
    settings: [controls, cells.groups.gates, cells.groups.lapses],
    overwrites: (tx, lines) => lines.some((line) => "state" in line && storedJob(tx, line) !== undefined),
    write: (tx, { id, schema: _, value, ...line }, index) => {
      if (line["inbox"] !== undefined) return writeInboxRow(tx, base.name, line["inbox"], index)
      const cellKey = cellOf({ id, ...line })
      const { gate, ofGroup } = line
      // The settings that the store has prevail, so that an import ends no pause.
      if (gate !== undefined) {
        const stored = withoutUndefined(Gates.read(tx, cells, ofGroup))
        return Gates.write(tx, cells, ofGroup, { ...gate, lapse: undefined, ...stored })
      }
      if (line["controls"] !== undefined) return addControls(tx, controls, line["controls"])
      const json = line["child"] ?? line["failed"] ?? line["declared"] ?? line["death"] ?? line["receipt"]
      if (json !== undefined) return tx.set(cellKey, jsonValue(json))
      if (id === undefined) return tx.set(cellKey, value ?? marker)
      // The Schema has checked the fields.
      const metadata = delayIfGated(tx, cells, line as JobMetadata)
      cells.replace(tx, storedJob(tx, { id, follows: metadata.follows }), { id, value, metadata })
    }
  }
}
