/**
 * The tests that every store must pass. Each test checks one rule (a law) of the store contract on a new, empty store.
 * All laws run with the store's Effect methods, and again with its synchronous methods if it has any. Run them for your
 * own store:
 *
 * ```ts
 * import { BackendSuite } from "@weft/domain/testing"
 * import { layer } from "./MyBackend.ts"
 * BackendSuite.suite("mine", { layer: () => layer({}) })
 * ```
 *
 * A failed law prints the command that replays it with its seed. `WEFT_SCALE=full` runs more random steps. The contract
 * is described in docs/internals/CONTRACT.md.
 */
import * as Context from "effect/Context"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import { afterAll, describe, it } from "vitest"
import { Backend } from "../src/backend/Backend.ts"
import { DefaultLimits } from "../src/backend/DefaultLimits.ts"
import type { StoreError } from "../src/backend/StoreError.ts"
import { ageLaws } from "./backend/ageLaws.ts"
import { cellLaws } from "./backend/cellLaws.ts"
import { dependentLaws } from "./backend/dependentLaws.ts"
import { changeLaws } from "./backend/changeLaws.ts"
import { durabilityLaws } from "./backend/durabilityLaws.ts"
import { historyLaws } from "./backend/historyLaws.ts"
import { epochLaws, idLaws } from "./backend/idLaws.ts"
import { syncLaws } from "./backend/syncLaws.ts"
import { readCacheLaws } from "./backend/readCacheLaws.ts"
import { channelLaws } from "./backend/channelLaws.ts"
import { rangeLaws } from "./backend/rangeLaws.ts"
import { readLaws } from "./backend/readLaws.ts"
import { takeLaws } from "./backend/takeLaws.ts"
import { turnLaws } from "./backend/turnLaws.ts"
import { useSyncMethods } from "./backend/syncMethods.ts"
import type { Law, Store, LawContext } from "./backend/Law.ts"
import { appendLaws, counterLaws, limitLaws } from "./backend/writeLaws.ts"
import { chooseSeed } from "./Prng.ts"
import { isFullScale } from "./scale.ts"
import { wholeMillis } from "../src/backend/input/durations.ts"
import { checkOptions } from "../src/backend/input/knownOptions.ts"

/** A store that can be closed and opened again. */
export interface Location<E = unknown> {
  /** Opens the new, empty store. */
  readonly layer: Layer.Layer<Backend, E>
  /** Reopens what `layer` wrote. Omit it if nothing survives closing. */
  readonly reopen?: Layer.Layer<Backend, E> | undefined
  /** Opens what `layer` wrote as if after data loss, in a higher epoch. */
  readonly newEpoch?: Layer.Layer<Backend, E> | undefined
}

/** Options of `suite`. */
export interface Options<E = unknown> {
  /** Returns a new, empty store at each call: its Layer, or a `Location` if it can be opened again. */
  readonly layer: () => Layer.Layer<Backend, E> | Location<E>
  /** Which methods to test. Default: both. */
  readonly methods?: ReadonlyArray<"effect" | "sync"> | undefined
  /** Which themes to test, by their names in `laws`. Default: all. */
  readonly themes?: ReadonlyArray<string> | undefined
  /** Factor for the number of random steps and repetitions. Default 1, or 20 with `WEFT_SCALE=full`. */
  readonly scale?: number | undefined
  /**
   * Timeout for one law. If it is too short, a slow store fails. If it is too long, a hang is reported late. Default:
   * 3 minutes, or 20 times that with `WEFT_SCALE=full`.
   */
  readonly timeout?: Duration.Input | undefined
}

/**
 * Some laws need a store that discards old commits and outcomes. So run the suite a second time, on a store with these
 * limits.
 */
export const smallLimits = {
  keyBytes: 64,
  valueBytes: 100_000,
  requestBytes: 200_000,
  requestWrites: 400,
  batchRequests: 64,
  deleteRangeKeys: 500,
  outcomesPerClient: 64,
  clients: 32,
  recentCommits: 100
}

/** The laws by theme, in the order of the contract. */
export const laws: Readonly<Record<string, ReadonlyArray<Law>>> = {
  cells: cellLaws,
  reads: readLaws,
  ranges: rangeLaws,
  "dependent requests": dependentLaws,
  counters: counterLaws,
  appends: appendLaws,
  takes: takeLaws,
  ids: idLaws,
  epochs: epochLaws,
  limits: limitLaws,
  changes: changeLaws,
  "old commits": ageLaws,
  durability: durabilityLaws,
  "read cache": readCacheLaws,
  channels: channelLaws,
  turns: turnLaws,
  histories: historyLaws
}

/**
 * Registers the laws as vitest tests: `<name> > <methods> > <theme> > <law>`. Prints at the end how many were run,
 * and which do not apply to the store.
 */
export const suite = <E>(name: string, options: Options<E>): void => {
  checkOptions("BackendSuite.suite", options, { layer: true, methods: true, themes: true, scale: true, timeout: true })
  describe(name, () => {
    const tally: Tally = { run: 0, notApplicable: [] }
    afterAll(() => {
      const skippedLaws = tally.notApplicable.map((law) => `\n  ${law}`).join("")
      console.info(`${name}: ${tally.run} laws run, ${tally.notApplicable.length} not applicable${skippedLaws}`)
    })
    for (const methods of options.methods ?? (["effect", "sync"] as const)) {
      describe(methods === "effect" ? "Effect methods" : "synchronous methods", () => {
        const themes = methods === "effect" ? laws : { ...laws, "synchronous methods": syncLaws }
        for (const [theme, lawsOfTheme] of Object.entries(themes)) {
          if (options.themes?.includes(theme) ?? true)
            describe(theme, () => register(lawsOfTheme, methods, options, tally))
        }
      })
    }
  })
}

const defaultScale = isFullScale ? 20 : 1

interface Tally {
  run: number
  /** The laws that were skipped, with the reasons. */
  readonly notApplicable: Array<string>
}

const register = <E>(
  lawsOfTheme: ReadonlyArray<Law>,
  methods: "effect" | "sync",
  options: Options<E>,
  tally: Tally
): void => {
  for (const law of lawsOfTheme) {
    const timeout = wholeMillis("timeout", options.timeout ?? 180_000 * defaultScale)
    it(law.name, { timeout }, async (context) => {
      const skipped = await Effect.runPromise(Effect.scoped(runLaw(law, methods, options, context.task.file.name)))
      if (skipped === undefined) tally.run++
      else {
        tally.notApplicable.push(`${law.name} (${skipped})`)
        context.skip(skipped)
      }
    })
  }
}

/** Runs one law on a fresh store. Returns the reason if the law does not apply to it. A failure prints the seed. */
const runLaw = <E>(
  law: Law,
  methods: "effect" | "sync",
  options: Options<E>,
  file: string
): Effect.Effect<string | undefined, unknown, Scope.Scope> =>
  Effect.gen(function* () {
    const layers = withReopening(options.layer())
    const lawScope = yield* Effect.scope
    let scope = yield* Scope.fork(lawScope)
    const openAgain = (layer: Layer.Layer<Backend, E>): Effect.Effect<Store, StoreError> =>
      Effect.gen(function* () {
        yield* Scope.close(scope, Exit.void)
        scope = yield* Scope.fork(lawScope)
        return yield* openStore(layer, scope)
      })
    const first = yield* openStore(layers.layer, scope)
    if (methods === "sync" && first.sync === undefined) return "the store has no synchronous methods"
    const withTestedMethods = (store: Store): Store =>
      methods === "sync" && store.sync !== undefined ? useSyncMethods(store, store.sync) : store
    const seed = chooseSeed()
    const context: LawContext = {
      store: withTestedMethods(first),
      close: Effect.suspend(() => Scope.close(scope, Exit.void)),
      reopen: layers.reopen && Effect.map(openAgain(layers.reopen), withTestedMethods),
      newEpoch: layers.newEpoch && Effect.map(openAgain(layers.newEpoch), withTestedMethods),
      seed,
      scale: options.scale ?? defaultScale
    }
    const skipped = law.skip?.(first.capabilities, context)
    if (skipped !== undefined) return skipped
    yield* Effect.tapCause(law.run(context), () =>
      Effect.sync(() => process.stderr.write(`replay: WEFT_SEED=${seed} npx vitest run ${file} -t "${law.name}"\n`))
    )
    return undefined
  }).pipe(Effect.provideService(DefaultLimits, law.limits ?? {}))

const withReopening = <E>(layerOrLocation: Layer.Layer<Backend, E> | Location<E>): Location<E> =>
  Layer.isLayer(layerOrLocation)
    ? { layer: layerOrLocation as Layer.Layer<Backend, E> }
    : (layerOrLocation as Location<E>)

/** Opens a store in a scope. If that fails, the law fails. */
const openStore = <E>(layer: Layer.Layer<Backend, E>, scope: Scope.Scope): Effect.Effect<Store, StoreError> =>
  Layer.buildWithMemoMap(layer, Layer.makeMemoMapUnsafe(), scope).pipe(
    Effect.map((context) => Context.get(context, Backend)),
    Effect.orDie
  )
