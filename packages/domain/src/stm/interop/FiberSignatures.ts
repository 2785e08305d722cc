/**
 * Identifies the purpose for which Effect has started a fiber, such as the lookup of a cache. Effect does not expose
 * that, so this compares the fiber's signature with those of sample fibers. A signature is the source text of a
 * function that Effect has put on the fiber (`samples.ts`).
 *
 * A minifier gives each copy of Effect different source text, and a fiber of one copy may run the code of another. So
 * each copy of Weft adds its own samples to one table. The samples are taken lazily, when the table is next used.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { CurrentLoggers } from "effect/References"
import type { AnyFiber } from "./fibers.ts"

export interface Sample<Kind> {
  readonly kind: Kind | "ordinary"
  readonly signature: string | undefined
}

export class FiberSignatures<Kind extends string> {
  private readonly kinds = new Map<string, Kind>()
  private readonly ordinary = new Set<string>()
  private readonly samplers: Array<() => ReadonlyArray<Sample<Kind>>> = []
  /** Logged once if a kind can't be recognized. */
  private warning: string | undefined

  constructor(warning: string) {
    this.warning = warning
  }

  add(sampler: () => ReadonlyArray<Sample<Kind>>): this {
    this.samplers.push(sampler)
    return this
  }

  /** Returns the kind of a fiber with this signature. The fiber's loggers get the warning. */
  kindOf(signature: string | undefined, fiber: AnyFiber): Kind | undefined {
    // This comes first, because an Effect that has no signatures at all must get the warning, too.
    if (this.samplers.length > 0) this.takeSamples(fiber)
    if (signature === undefined) return undefined
    // Each signature is a new, long string. Comparing it with a few others is cheaper than its hash.
    for (const known of this.kinds.keys()) if (known === signature) return this.kinds.get(known)
    return undefined
  }

  private takeSamples(fiber: AnyFiber): void {
    for (const { kind, signature } of this.samplers.splice(0).flatMap((sampler) => sampler())) {
      if (kind === "ordinary") {
        if (signature !== undefined) this.ordinary.add(signature)
      } else if (signature === undefined) this.warn(fiber)
      else this.kinds.set(signature, kind)
    }
    // A guard would refuse correct programs for a signature that ordinary fibers have, too. So it turns itself off for
    // that signature. In a runtime that hides source text, all functions have the same one.
    for (const signature of this.ordinary) if (this.kinds.delete(signature)) this.warn(fiber)
  }

  private warn({ context }: AnyFiber): void {
    if (this.warning !== undefined)
      Effect.runForkWith(Context.pick(CurrentLoggers)(context))(Effect.logWarning(this.warning))
    this.warning = undefined
  }
}
