/**
 * Makes the digest of a job's value, and compares a value with the digest of an earlier one.
 *
 * A digest is that of the encoded form, so it shows nothing that the store has not had. It ignores the order of fields.
 * Another Schema may have added a default, so between two Schemas the fields with their defaults don't count.
 */
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import { memoize } from "effect/Function"
import { looksSame } from "../../../backend/content.ts"
import { fromBytes } from "../../../core/keys/Key.ts"
import { murmur3 } from "../../../core/keys/murmur3.ts"
import type { Shape } from "../../../core/values/Shape.ts"
import { hasSameBytes, Value } from "../../../core/values/Value.ts"
import { schemaNumberOf, withSchemaNumber } from "../../../core/values/ValueCodec.ts"
import { type VaryingPart, varyingParts, withParts } from "../../../core/values/varyingParts.ts"
import type { Collection } from "../../../data/collections/base/Collection.ts"
import * as JsonCodec from "../../../data/schema/json/JsonCodec.ts"
import { textOf } from "../../../data/schema/migrations/defaults.ts"
import { filterFields } from "../../../data/schema/newer/fieldPaths.ts"
import { defaultFieldsOf, isHarmless } from "../../../data/schema/newer/harmlessFields.ts"
import { decodeAs, encodeAs } from "../../../data/schema/newer/newerValues.ts"
import { restoreSchema } from "../../../data/schema/newer/restoreSchema.ts"
import { descriptionOf } from "../../../data/schema/registry/Comparison.ts"
import { readStored } from "../../../data/schema/registry/SchemaCells.ts"
import { schemaContextOf } from "../../../stm/engine/Engine.ts"
import { limitsOf } from "../../../stm/kernel/refusals.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import type { ValueDigest } from "../stored/LastValues.ts"
import type { JobIds } from "./JobQueue.ts"

const jsonOf = memoize((shape: Shape) => {
  const codec = JsonCodec.of(restoreSchema(shape, "bounded").schema)
  return { encode: Schema.encodeSync(codec), decode: Schema.decodeSync(codec) }
})

/** A new value of an id. `input` is what its caller has given, if it was added in this process. */
export class DigestedValue {
  private readonly tx: TxView
  private readonly queue: JobIds
  private readonly base: Collection<any> | undefined
  private readonly value: Value
  private readonly input: unknown
  private readonly schema: number
  private readonly shape: Shape
  private readonly encoded: unknown

  constructor(tx: TxView, queue: JobIds, value: Value, input: unknown) {
    const { base, cells } = queue
    this.tx = tx
    this.queue = queue
    this.base = base
    this.value = value
    this.input = input
    this.schema = schemaNumberOf(value.bytes)
    this.shape =
      base?.registration.schemasIn(tx.store).number === this.schema
        ? base.codec!.shape
        : descriptionOf(readStored(tx, cells.name).registered.find(({ number }) => number === this.schema)!).value!
    this.encoded = decodeAs(this.shape, value, cells.jobs)
  }

  get digest(): ValueDigest {
    return { ...this.hashesOf(this.encoded), varying: this.varying }
  }

  /** Whether the digest shows another value. It shows nothing if a migration lies between the two. */
  differsFrom(last: ValueDigest): boolean {
    const { base, queue, shape, tx, value } = this
    const how = base?.values.readingOf(tx, last.schema)?.how
    if (how === "migrate" || how === "refuse") return false
    const json = last.varying && withParts(jsonOf(shape).encode(this.encoded), last.varying)
    const encoded =
      json === undefined ? this.encoded : Result.getOrUndefined(Result.try(() => jsonOf(shape).decode(json)))
    const { whole, bare = whole } = this.hashesOf(encoded)
    if (whole !== last.whole && (this.schema === last.schema || bare !== (last.bare ?? last.whole))) return true
    if (json === undefined || base === undefined) return false
    const both = base.values.remember(`both ${last.whole} ${fromBytes(value.bytes)}`, () => {
      const all = [value, encodeAs(shape, encoded, this.schema, queue.cells.jobs)]
      return Result.all(base.values.convertAll(all, (each) => base.values.decodeOrError(tx, each, queue.cells.jobs)))
    })
    return Result.isSuccess(both) && !looksSame(both.success[0], both.success[1], "asStored")
  }

  private hashesOf(encoded: unknown): ValueDigest {
    const hashOf = (keeps: (path: string, value: unknown) => boolean) => {
      const text = textOf(filterFields(this.shape, encoded, true, keeps))
      return `${murmur3(text).toString(36)}.${murmur3(`.${text}`).toString(36)}`
    }
    const defaults =
      this.base === undefined ? [] : defaultFieldsOf(this.base.codec!, schemaContextOf(this.tx), "encoded")
    const bare = defaults.length === 0 ? undefined : hashOf((path, field) => !isHarmless(defaults, path, field))
    return { schema: this.schema, whole: hashOf(() => true), bare }
  }

  /** Encodes the value again, to find what differs each time. */
  private get varying(): ReadonlyArray<VaryingPart> | undefined {
    const { base, input, shape, tx, value } = this
    if (base?.codec!.isTransformed !== true) return undefined
    const [{ values }, key] = [base, this.queue.cells.jobs]
    const again = values.remember(`again ${fromBytes(value.bytes)}`, () => {
      const decoded = input === undefined ? values.decodeOrError(tx, value, key) : Result.succeed(input)
      return Result.isFailure(decoded) ? value : values.encodeUnregistered(tx, decoded.success, key)
    })
    if (again === value || hasSameBytes(new Value(withSchemaNumber(again.bytes, this.schema)), value)) return undefined
    const own = base.codec!.shape
    const parts = varyingParts(jsonOf(shape).encode(this.encoded), jsonOf(own).encode(decodeAs(own, again, key)))
    const fits = new TextEncoder().encode(JSON.stringify(parts)).length < limitsOf(tx).valueBytes / 2
    return parts.length > 0 && fits ? parts : undefined
  }
}
