/**
 * Finds the results, the errors or the checkpoints of a job queue in the cells that contain them, for `Migrations`.
 *
 * These three are a job's outputs. An *outcome* is the cell that says how a job has ended, once a newer job has taken
 * its id.
 *
 * | output | is in |
 * |---|---|
 * | result | the entry of a completed job, a `used` entry, an outcome, and the cell that a parent has for the job |
 * | error | the cell of a failure |
 * | checkpoint | the entry of a job |
 */
import * as Effect from "effect/Effect"
import { decodePart } from "../../../../core/keys/KeyDecode.ts"
import { jsonOf, jsonValue } from "../../../../core/values/JsonValue.ts"
import type { Value } from "../../../../core/values/Value.ts"
import type { ValueLocations } from "../../../../data/schema/registry/valueCells.ts"
import type { StoreKey } from "../../../../stm/engine/StoreKey.ts"
import type { Item, TxView } from "../../../../stm/kernel/TxView.ts"
import * as Operation from "../../../../stm/operations/Operation.ts"
import { JobKeys, keysAfter } from "../JobKeys.ts"
import { decodeJob, encodeJob } from "../JobValue.ts"
import { FailureLog } from "./FailureLog.ts"
import type { Output } from "./outputCodec.ts"

/** The option of `make` that has the Schema, and the field that has the output. */
export type OutputKind = "result" | "error" | "checkpoint"

/** The JSON of a cell. Only the cell of a child has `queue`. */
type Holder = { readonly [K in OutputKind]?: Output | undefined } & { readonly queue?: string }

export class OutputCells {
  readonly spans: ValueLocations["spans"]
  private readonly keys: JobKeys
  private readonly kind: OutputKind

  constructor(name: string, kind: OutputKind, store: StoreKey<any>) {
    this.keys = new JobKeys(name)
    this.kind = kind
    this.spans =
      kind === "result"
        ? Operation.make(store, `${name}.results`, (tx) => this.spansOfResults(tx))
        : Effect.succeed([keysAfter(kind === "error" ? new FailureLog(name).prefix : this.keys.entries)])
  }

  private spansOfResults(tx: TxView): Effect.Success<ValueLocations["spans"]> {
    const { children, lists, outcomes, parentQueues } = this.keys
    const others = tx
      .range(keysAfter(parentQueues))
      .map(({ key }) => new JobKeys(String(decodePart(key, parentQueues.length).part)).children)
    return [keysAfter(lists.completed), ...[lists.used, outcomes, children, ...others].map(keysAfter)]
  }

  /** Returns the output in a cell of `spans`. */
  get({ key, value }: Item): Output | undefined {
    // The cast is right, because all other cells of `spans` are JSON.
    const holder = (key.startsWith(this.keys.entries) ? decodeJob(value).metadata : jsonOf(value)) as Holder
    return (holder.queue ?? this.keys.name) === this.keys.name ? holder[this.kind] : undefined
  }

  /** Returns the value of that cell with another output. */
  with({ key, value }: Item, output: Output): Value {
    if (!key.startsWith(this.keys.entries)) return jsonValue({ ...(jsonOf(value) as Holder), [this.kind]: output })
    const job = decodeJob(value)
    return encodeJob({ value: job.value, metadata: { ...job.metadata, [this.kind]: output } })
  }
}
