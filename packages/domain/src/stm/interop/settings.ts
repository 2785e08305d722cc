/**
 * Finds the settings that a Schema reads, and that its caller has but its store lacks. A *setting* is a key of `Config`,
 * or an application's own entry in a context, such as a `Context.Reference`.
 *
 * Effect has no hook for the read of a Reference. But a context looks its entries up in the `Map` from which it was made,
 * so `Settings` takes the place of that `Map`. If a Schema copies its whole context, its later reads go unnoticed. The
 * copy has the caller's values then, so the Schema still gets no default.
 */
import * as ConfigProvider from "effect/ConfigProvider"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as References from "effect/References"
import * as Tracer from "effect/Tracer"

type Services = Context.Context<never>
type Provider = ConfigProvider.ConfigProvider

/** In background work, the context of the caller that has started it. */
export const StartedBy = Context.Reference<Services | undefined>("@weft/domain/StartedBy", {
  defaultValue: () => undefined
})

/** Returns the context of the caller for whom the running code works, if it runs in a fiber. */
export const callerContext = (): Services | undefined => {
  const fiber = Fiber.getCurrent()
  return fiber && (fiber.getRef(StartedBy) ?? fiber.context)
}

/** Matches the keys of Effect's and Weft's own entries, such as the clock, the span and the transaction. */
const notASetting = /^~?(@?effect|@weft)\//

/** Returns only the settings of a context. */
export const settingsIn = ({ mapUnsafe }: Services): Services =>
  Context.makeUnsafe(
    new Map([...mapUnsafe].filter(([key]) => key === ConfigProvider.ConfigProvider.key || !notASetting.test(key)))
  )

/** The entries of a store's context, with the caller's settings in place of those that it lacks. */
export class Settings {
  /** The first Reference that was read, and that only the caller has. */
  reference: string | undefined = undefined
  /** The first key of `Config` that was read, and for which the store lacks the caller's text. */
  configKey: string | undefined = undefined
  /** Set if the caller's provider could not say synchronously whether it has `configKey`. */
  isUnanswered = false
  /** Whether a read has seen a record or an array of the caller's provider, which may have only unrelated keys. */
  hasSeenGroup = false
  /** Effect replaces a `Map` by a copy once it has had as many hits as it has entries. */
  readonly size = Infinity
  private readonly store: Services
  private readonly caller: Services
  private readonly showsCallers: boolean

  /** Without `showsCallers`, a Schema sees only the store's entries. Its reads of References are still recorded. */
  constructor(store: Services, caller: Services, showsCallers: boolean) {
    this.store = store
    this.caller = caller
    this.showsCallers = showsCallers
  }

  get context(): Services {
    // The cast is right: a context that has had an entry added, as that of each run has, calls only the members below.
    return Context.makeUnsafe(this as unknown as ReadonlyMap<string, unknown>)
  }

  /** Like `context`, without the loggers and the tracer. So each recorded read is the Schema's own. */
  get quietContext(): Services {
    return this.context.pipe(
      Context.add(References.CurrentLoggers, new Set()),
      Context.add(Tracer.Tracer, Tracer.nativeTracer)
    )
  }

  has(key: string): boolean {
    return this.store.mapUnsafe.has(key) || (this.showsCallers && this.isCallers(key))
  }

  get(key: string): unknown {
    if (this.isCallers(key)) this.reference ??= key
    return this.entryAt(key)
  }

  *[Symbol.iterator](): Iterable<readonly [string, unknown]> {
    for (const key of new Set([...this.store.mapUnsafe.keys(), ...this.caller.mapUnsafe.keys()])) {
      const value = this.entryAt(key)
      if (value !== undefined || this.has(key)) yield [key, value]
    }
  }

  private isCallers(key: string): boolean {
    return !notASetting.test(key) && !this.store.mapUnsafe.has(key) && this.caller.mapUnsafe.has(key)
  }

  private entryAt(key: string): unknown {
    const { caller, showsCallers, store } = this
    if (showsCallers && key === ConfigProvider.ConfigProvider.key && caller.mapUnsafe.has(key)) {
      const [own, callers] = [store, caller].map(Context.get(ConfigProvider.ConfigProvider))
      return own === callers ? own : this.comparing(own!, callers!)
    }
    return (showsCallers && this.isCallers(key) ? caller : store).mapUnsafe.get(key)
  }

  /** Returns a provider that prefers the caller's keys, and records where they differ from the store's. */
  private comparing(own: Provider, callers: Provider): Provider {
    const load: Provider["load"] = (path) =>
      Effect.flatMap(own.load(path), (node) => {
        const answer = Effect.runSyncExit(callers.load(path))
        if (Exit.isFailure(answer) && node === undefined) {
          this.configKey = path.join(".")
          this.isUnanswered = true
          return Effect.interrupt
        }
        const other = Exit.isSuccess(answer) ? answer.value : undefined
        if (other === undefined) return Effect.succeed(node)
        if (other.value !== undefined && other.value !== node?.value) this.configKey ??= path.join(".")
        if (other._tag !== "Value") this.hasSeenGroup = true
        return Effect.succeed(node === undefined ? other : merged(node, other))
      })
    const mapInput: Provider["mapInput"] = (f) => this.comparing(own.mapInput(f), callers.mapInput(f))
    return Object.assign(ConfigProvider.make(load), { mapInput })
  }
}

/** Returns a node with the children of both, so that `Config` loads each child that either provider has. */
const merged = (own: ConfigProvider.Node, callers: ConfigProvider.Node): ConfigProvider.Node => {
  const value = callers.value ?? own.value
  if (own._tag === "Record" && callers._tag === "Record")
    return ConfigProvider.makeRecord(new Set([...own.keys, ...callers.keys]), value)
  if (own._tag === "Array" && callers._tag === "Array")
    return ConfigProvider.makeArray(Math.max(own.length, callers.length), value)
  // The cast is right: if both are values, both have a text.
  return { ...(callers._tag === "Value" ? own : callers), value } as ConfigProvider.Node
}
