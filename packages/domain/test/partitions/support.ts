/** Partitions in memory that several simulated processes share. Each store is 1 ms away, and can be cut off. */
import { Effect, Latch, Layer, References, type Scope, Semaphore } from "effect"
import { allKeys } from "../../src/admin/backup/copyStore.ts"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import type { CommitRequest, Reply } from "../../src/core/commits/Commit.ts"
import { Partitions, Store, type StoreError } from "../../src/index.ts"
import { DirectWriter } from "../../src/backend/DirectWriter.ts"
import { storeError } from "../../src/backend/errors.ts"
import { Unavailable } from "../../src/backend/StoreError.ts"
import type { TxView } from "../../src/stm/kernel/TxView.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import * as FarStore from "../support/FarStore.ts"
import { Sim } from "../../testing/Sim.ts"

export class Servers {
  /** The stores that fail immediately, and those that never respond. */
  readonly down = new Set<string>()
  readonly silent = new Set<string>()
  /**
   * The stores that pretend to be durable, so that `copyFrom` can close them. Add a name before its store's first use.
   */
  readonly lasting = new Set<string>()
  /** The commits that all stores have accepted. */
  commits = 0
  private readonly stores = new Map<string, Backend["Service"]>()
  private readonly commitMillis: number

  /** A store does one commit after the other, each in `commitMillis`. */
  constructor(commitMillis = 0) {
    this.commitMillis = commitMillis
  }

  layer(name: string): Layer.Layer<Backend, StoreError> {
    return Layer.effect(
      Backend,
      Effect.suspend(() =>
        this.down.has(name)
          ? Effect.fail(isDown(name))
          : Effect.succeed(this.stores.get(name) ?? this.stores.set(name, this.make(name)).get(name)!)
      )
    )
  }

  /** Empties a store, which comes back in a new epoch, as a dropped store of PostgreSQL does. */
  drop(name: string): Effect.Effect<void, StoreError> {
    const store = this.stores.get(name)!
    return Effect.gen(function* () {
      const { version: base } = yield* store.read({ keys: [], ranges: [] })
      const writer = yield* DirectWriter.make(store)
      yield* writer.commit({ base, reads: [], writes: [{ _tag: "DeleteRange", ...allKeys }] })
      yield* store.raiseEpoch!(base)
    })
  }

  /** The same stores, for a process whose backend methods `change` overrides. */
  through(change: (store: Backend["Service"], name: string) => Partial<Backend["Service"]>): Servers {
    const view = new Servers()
    view.layer = (name) => {
      const changed = Effect.map(Backend, (store) => ({ ...store, ...change(store, name) }))
      return Layer.provide(Layer.effect(Backend, changed), this.layer(name))
    }
    return view
  }

  /** The same stores, for a process whose chosen commits wait for `proceed` before they are sent. */
  holding(isHeld: (request: CommitRequest, name: string) => boolean) {
    const [hasStalled, proceed] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
    const view = this.through((store, name) => ({
      commit: (requests) =>
        requests.some((each) => isHeld(each, name))
          ? Effect.andThen(Effect.andThen(hasStalled.open, proceed.await), store.commit(requests))
          : store.commit(requests)
    }))
    return { view, hasStalled, proceed }
  }

  /** Begins a new epoch in a store, as a failover does. */
  failOver(name: string): Effect.Effect<void, StoreError> {
    return Effect.suspend(() => {
      const store = this.stores.get(name)!
      return Effect.flatMap(store.read({ keys: [], ranges: [] }), ({ version }) => store.raiseEpoch!(version))
    })
  }

  /** Runs an effect in a new process that opens the store directly, not as a partition. */
  in<A, E>(name: string, self: Effect.Effect<A, E, Store>): Effect.Effect<A, E | StoreError> {
    return Effect.provide(self, Store.layer(this.layer(name)), { local: true })
  }

  /** Reads or writes the cells of a store. */
  cells<A>(name: string, step: (tx: TxView) => A): Effect.Effect<A, StoreError> {
    return this.in(name, Operation.make(Store, "cells", step))
  }

  /** The service for `count` partitions. By default, partition 3 is the store "3". */
  partitions(count: number, nameOf: (index: number) => string = String) {
    const backend = (index: number) => this.layer(nameOf(index))
    class Shards extends Partitions.Service<Shards>()("Shards", { count, backend }) {}
    return Shards
  }

  private make(name: string): Backend["Service"] {
    const store = MemoryBackend.make()
    const mutex = Semaphore.makeUnsafe(1)
    const reachable: Effect.Effect<void, StoreError> = Effect.suspend(() => {
      if (this.silent.has(name)) return Effect.delay(reachable, 1000)
      return this.down.has(name) ? Effect.fail(isDown(name)) : Effect.sleep(1)
    })
    // A batch stays whole, because its requests may depend on each other. It is counted as its time passes.
    const count = ({ _tag }: Reply) => {
      const counted = Effect.sync(() => void (_tag === "Committed" && this.commits++))
      return this.commitMillis > 0 ? Effect.delay(counted, this.commitMillis) : counted
    }
    const oneAtATime: typeof store.commit = (requests) =>
      mutex.withPermit(Effect.tap(store.commit(requests), (replies) => Effect.forEach(replies, count)))
    const capabilities = { ...store.capabilities, isEphemeral: !this.lasting.has(name) }
    return FarStore.remote({ ...store, capabilities, commit: oneAtATime }, { there: reachable })
  }
}

const isDown = (name: string) => storeError(new Unavailable({ message: `The store ${name} is down.` }))

/** Runs a test in simulated time, without logs. */
export const simulate = <E>(test: Effect.Effect<unknown, E, Scope.Scope>): Promise<void> =>
  new Sim().run(Effect.provideService(Effect.asVoid(Effect.scoped(test)), References.MinimumLogLevel, "None"))

/** Returns a key of each partition. */
export const keysOf = (count: number): ReadonlyArray<number> =>
  Array.from({ length: count }, (_, index) => {
    let key = 0
    while (Partitions.indexOf(key, count) !== index) key++
    return key
  })

/** Whether a commit sets or deletes a key that begins with `prefix`. */
export const writesTo = (prefix: string, { writes }: CommitRequest): boolean =>
  writes.some((each) => "key" in each && each.key.startsWith(prefix))

export const messageOf = <A, R>(self: Effect.Effect<A, Error, R>) =>
  Effect.map(Effect.flip(self), ({ message }) => message)
