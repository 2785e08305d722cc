/**
 * Runs the codecs of a collection as effects, for Schemas that need services or may suspend. An operation of a
 * collection is a synchronous function, so it can't wait for them.
 *
 * Most transformations, such as classes and defaults, never wait. So each operation first runs as a plain one, which
 * keeps nothing between its runs. Only if a codec returns an effect does the operation start over in a transaction.
 * There it stops for each such codec, the codec runs, and the operation runs again and finds the result in a memo.
 *
 * A stopped run leaves no writes, but its reads stay in the attempt. The memo ends with that attempt, so no result
 * outlives the reads that it came from.
 */
import * as Effect from "effect/Effect"
import type * as Result from "effect/Result"
import type { StoreError } from "../../../backend/StoreError.ts"
import { fromBytes, type Key } from "../../../core/keys/Key.ts"
import { typeId } from "../../../core/typeId.ts"
import type { Value } from "../../../core/values/Value.ts"
import type { StoreKey } from "../../../stm/engine/StoreKey.ts"
import type { FirstReads, Opening } from "../../../stm/kernel/OperationSpec.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import * as Operation from "../../../stm/operations/Operation.ts"
import { transact } from "../../../stm/run/runTransaction.ts"
import { type Codec, NeedsEffect, undecodableValue } from "./Codec.ts"

/** What a codec returned when it ran as an effect. */
class CodecResults {
  /** Encoded forms by their input. A failure says why the input does not match the Schema. */
  readonly encoded = new Map<unknown, Result.Result<unknown, string>>()
  /**
   * What was encoded without an effect, by schema number and key, and then by input. An operation may decode what it
   * writes. If a random IV gave it other bytes in each run, it would stop for the decoder forever.
   */
  readonly written = new Map<string, Map<unknown, Value>>()
  /** Decoded values by their key and bytes. A failure says why the bytes do not decode. */
  readonly decoded = new Map<string, Result.Result<unknown, string>>()
}

/**
 * What a part of an operation keeps from one run to the next. A user's function may modify the decoded value that it
 * gets. So each `remember`, and all that follows `callOnce`, has a memo of its own, and thus its own copies.
 */
class Memo {
  private readonly results = new Map<Codec<any>, CodecResults>()
  /** The calls of `remember`, by their ids. */
  readonly remembered = new Map<string, { readonly inner: Memo; made?: { readonly result: unknown } }>()
  /** What the user's function has returned to `callOnce`, and the memo for the rest of the operation. */
  called: { readonly result: unknown; readonly rest: Memo } | undefined = undefined

  /** Each codec has its own results, because two fields of a record may have the same value but different codecs. */
  of(codec: Codec<any>): CodecResults {
    const known = this.results.get(codec) ?? new CodecResults()
    this.results.set(codec, known)
    return known
  }

  clear(): void {
    this.results.clear()
    this.remembered.clear()
    this.called = undefined
  }
}

/** Thrown to stop an operation while an effect runs. Then the operation runs again. */
class PendingCodec {
  static readonly is = typeId(this, "PendingCodec")
  readonly effect: Effect.Effect<unknown, StoreError, unknown>
  constructor(effect: Effect.Effect<unknown, StoreError, unknown>) {
    this.effect = effect
  }
}

/** The result of a plain operation whose codec has returned an effect. */
const mustWait: unique symbol = Symbol.for("@weft/domain/mustWait")

export class CodecEffects {
  /**
   * The memo of the code that runs now, if that may stop. Another operation may run in the middle of that code, because
   * a read can resume the transactions that queue for its key. So each operation sets its own memo, or none.
   */
  private memo: Memo | undefined = undefined
  /** Whether a readable value has ever needed an effect to decode. */
  hasWaited = false

  /** Whether the operation that runs now stops for codecs, which then use the services of its fiber. */
  get isActive(): boolean {
    return this.memo !== undefined
  }

  /** Like `Operation.make`, for an operation that encodes and decodes. */
  operation<B>(
    store: StoreKey<any>,
    label: string,
    run: (tx: TxView) => B,
    opening: Opening<any>,
    firstReads: FirstReads | undefined
  ): Effect.Effect<B, StoreError, any> {
    const runPlainly = (tx: TxView) => {
      try {
        return this.memo === undefined ? run(tx) : this.withMemo(undefined, () => run(tx))
      } catch (error) {
        if (!NeedsEffect.is(error)) throw error
        tx.undoWrites()
        return mustWait
      }
    }
    return Effect.flatMap(Operation.make(store, label, runPlainly, opening, firstReads), (result) =>
      result === mustWait ? this.runWithStops(store, label, run, opening) : Effect.succeed(result)
    )
  }

  /** Runs an operation until no codec stops it. All its runs read one snapshot, and commit together. */
  private runWithStops<B>(store: StoreKey<any>, label: string, run: (tx: TxView) => B, opening: Opening<any>) {
    const attempt = Effect.suspend(() => {
      const memo = new Memo()
      const once = Operation.make(store, label, (tx) => this.runOrStop(memo, tx, run), opening)
      const loop: Effect.Effect<B, StoreError, any> = Effect.flatMap(once, (result) =>
        PendingCodec.is(result) ? Effect.andThen(result.effect, loop) : Effect.succeed(result)
      )
      return loop
    })
    return transact(attempt, store, { isOneOperation: true })
  }

  private runOrStop<B>(memo: Memo, tx: TxView, run: (tx: TxView) => B): B | PendingCodec {
    const { called } = memo
    try {
      return this.withMemo(memo, () => run(tx))
    } catch (error) {
      if (PendingCodec.is(error)) {
        tx.undoWrites()
        return error
      }
      // Before a fetch, the attempt discards the reads of this run, and its snapshot may then move. If this run has
      // called the user's function, the next must call it again, with a fresh argument.
      if (memo.called !== called) memo.clear()
      throw error
    }
  }

  private withMemo<B>(memo: Memo | undefined, run: () => B): B {
    const outer = this.memo
    this.memo = memo
    try {
      return run()
    } finally {
      this.memo = outer
    }
  }

  /**
   * Encodes a value with `codec`. If the codec needs an effect, this stops the operation by throwing `PendingCodec`.
   * When the operation runs again, the same call finds the result.
   */
  encode(codec: Codec<any>, input: unknown, schemaNumber: number, key: Key): Value {
    if (this.memo === undefined) return codec.encode(input, schemaNumber, key)
    const { encoded, written } = this.memo.of(codec)
    const known = encoded.get(input)
    if (known?._tag === "Failure") throw codec.refuse(key, known.failure, input)
    if (known !== undefined) return codec.finishEncode(input, known.success, schemaNumber, key)
    const id = `${schemaNumber} ${key}`
    const values = written.get(id) ?? new Map<unknown, Value>()
    try {
      if (!values.has(input)) written.set(id, values.set(input, codec.encode(input, schemaNumber, key)))
      return values.get(input)!
    } catch (error) {
      if (!NeedsEffect.is(error)) throw error
      const effect = Effect.mapError(error.effect, ({ message }) => message)
      throw new PendingCodec(Effect.map(Effect.result(effect), (result) => void encoded.set(input, result)))
    }
  }

  /**
   * Decodes a value by calling `decodeNow`. If the codec needs an effect, this stops the operation, as `encode` does.
   */
  decode(codec: Codec<any>, value: Value, key: Key, decodeNow: () => unknown): unknown {
    if (this.memo === undefined) return decodeNow()
    const { decoded } = this.memo.of(codec)
    const id = idOf(key, value)
    const known = decoded.get(id)
    if (known?._tag === "Failure") throw undecodableValue(key, known.failure)
    if (known !== undefined) {
      this.hasWaited = true
      return known.success
    }
    try {
      return decodeNow()
    } catch (error) {
      if (!NeedsEffect.is(error)) throw error
      // A decoder that throws, such as one that lacks a key, makes only this value unreadable.
      const effect = Effect.catchDefect(
        Effect.mapError(error.effect, ({ message }) => message),
        (defect) => Effect.fail(defect instanceof Error ? defect.message : String(defect))
      )
      throw new PendingCodec(Effect.map(Effect.result(effect), (result) => void decoded.set(id, result)))
    }
  }

  /**
   * Decodes or encodes many values. If their codecs need effects, the operation stops only once for all of them, and up
   * to 8 of these effects run at the same time.
   */
  convertAll<B, C>(items: ReadonlyArray<B>, convert: (item: B) => C): ReadonlyArray<C> {
    const pending: Array<Effect.Effect<unknown, StoreError, unknown>> = []
    const out = items.map((item) => {
      try {
        return convert(item)
      } catch (error) {
        if (!PendingCodec.is(error)) throw error
        pending.push(error.effect)
        return undefined as C
      }
    })
    if (pending.length > 0) throw new PendingCodec(Effect.all(pending, { discard: true, concurrency: 8 }))
    return out
  }

  /** Returns the same result of `make` for each `id`, however often the operation stops. `id` names all its input. */
  remember<B>(id: string, make: () => B): B {
    if (this.memo === undefined) return make()
    const call = this.memo.remembered.get(id) ?? { inner: new Memo() }
    this.memo.remembered.set(id, call)
    call.made ??= { result: this.withMemo(call.inner, make) }
    return call.made.result as B
  }

  /** Like `remember`, for what is made of one stored value. */
  rememberFor<B>(value: Value, key: Key, make: () => B): B {
    return this.memo === undefined ? make() : this.remember(idOf(key, value), make)
  }

  /**
   * Calls the user's function once, however often the operation stops. The result of a codec is looked up by the
   * identity of its input. A second call would return a new object, for which the codec would have to run again, and so
   * on without end.
   */
  callOnce<B, C>(f: (given: B) => C, given: B): C {
    if (this.memo === undefined) return f(given)
    const { rest, result } = (this.memo.called ??= { result: f(given), rest: new Memo() })
    this.memo = rest
    return result as C
  }
}

const idOf = (key: Key, value: Value): string => `${key.length} ${key}${fromBytes(value.bytes)}`
