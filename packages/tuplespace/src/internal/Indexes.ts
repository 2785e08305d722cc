/**
 * Adds an index to a tuple space in a store when a template first needs it ("Index" in docs/internals/TUPLES.md).
 *
 * An index finds tuples by their values in certain fields. A bit mask says which: those where the template has a plain
 * value. The first template with a new mask registers it, and then all existing tuples are indexed.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { StoreShape } from "@weft/domain/Store"
import { inSmallSteps } from "@weft/domain/unstable"
import { isInTransaction, IsYielding, outsideTransactions } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import type { Compiled } from "../core/Template.ts"
import { maxTuplesPerStep, type SpaceCells } from "./SpaceCells.ts"
import type { BuildProgress } from "./SpaceTypes.ts"

/** Registers masks, and remembers which ones this process has registered. */
export class Indexes<T extends ReadonlyArray<unknown>> {
  private readonly cells: SpaceCells<T>
  /** Masks by engine, and whether this process has seen their index complete. */
  private readonly known = new WeakMap<object, Map<number, boolean>>()

  constructor(cells: SpaceCells<T>) {
    this.cells = cells
    // An index becomes incomplete if a tuple that was taken before its mask was registered is requeued. The next caller
    // that needs the index then rebuilds it.
    cells.onIncomplete = (engine, compiled) => {
      const known = this.known.get(engine)
      if (known?.get(indexIdOf(compiled)) === true) known.delete(indexIdOf(compiled))
    }
  }

  /** Returns whether this process has registered the template's mask. */
  isKnown(compiled: Compiled, { engine }: StoreShape): boolean {
    return compiled.mask === 0 || this.known.get(engine)?.has(indexIdOf(compiled)) === true
  }

  /** Registers the template's mask and indexes existing tuples, in steps. Does nothing within a transaction, or for a caller that may only read. */
  register(compiled: Compiled, { engine }: StoreShape): Effect.Effect<void, StoreError, any> {
    return Effect.flatMap(Effect.context<never>(), (context) => {
      if (isInTransaction(context) || Context.get(context, IsYielding)) return Effect.void
      let known = this.known.get(engine)
      if (known === undefined) this.known.set(engine, (known = new Map()))
      const name = indexIdOf(compiled)
      if (known.has(name)) return Effect.void
      // Don't make others wait for the index. Until it is ready they check all tuples.
      known.set(name, false)
      const built = Effect.onExit(this.registerAndBuild(compiled), (exit) => {
        if (Exit.isFailure(exit)) known.delete(name)
        else known.set(name, exit.value)
        return Effect.void
      })
      // A read may need the index inside `Effect.tx` or a SQL transaction, which refuse writes.
      return outsideTransactions(Effect.asVoid(built))
    })
  }

  /** Returns whether the index is complete. It is not if this process can't read all tuples. */
  private registerAndBuild(compiled: Compiled): Effect.Effect<boolean, StoreError, any> {
    const cells = this.cells
    let progress: BuildProgress | undefined
    const step = inSmallSteps(maxTuplesPerStep, (limit) =>
      cells.base.operation("index", (tx) => cells.build(tx, compiled, progress, limit) ?? cells.isReady(tx, compiled))
    )
    const build: Effect.Effect<boolean, StoreError, any> = Effect.flatMap(step, (next) => {
      if (typeof next === "boolean") return Effect.succeed(next)
      progress = next
      return build
    })
    return Effect.flatMap(
      cells.base.operation("register", (tx) => cells.register(tx, compiled)),
      (isNew) => (isNew ? build : Effect.succeed(true))
    )
  }
}

/** Returns one number that stands for the number of fields and the mask. */
const indexIdOf = ({ arity, mask }: Compiled): number => arity * 2 ** 31 + mask
