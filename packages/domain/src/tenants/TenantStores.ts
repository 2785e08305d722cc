/**
 * The stores of the tenants in a directory, without the application's Layer: creates, opens and removes them. It keeps
 * no state, so a script needs only the directory's store.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import type { Backend } from "../backend/Backend.ts"
import { isNoSuchTenant, unavailable } from "../backend/errors.ts"
import { MayCreate } from "../backend/MayCreate.ts"
import { StoreError } from "../backend/StoreError.ts"
import { isRemoved } from "../core/TenantEntry.ts"
import type { StoreShape } from "../stm/engine/StoreKey.ts"
import { onlyOutside } from "../stm/context/onlyOutside.ts"
import { Store, type StoreOptions } from "../stm/store/Store.ts"
import { noteTenant } from "../stm/store/tenantOf.ts"
import type { SharingOptions } from "../work/jobs/worker/runWorker.ts"
import { type Directory, type Identity, noSuchTenant } from "./Directory.ts"
import * as marker from "./marker.ts"
import { noteDirectory } from "./outerStores.ts"
import { withTenantLimits } from "./tenantLimits.ts"

interface Options<E, R> {
  readonly backend: (name: string) => Layer.Layer<Backend, E, R>
  readonly store?: StoreOptions | undefined
}

interface Opened {
  readonly store: StoreShape
  /** Closes the store before its scope ends. All calls then fail with `error`. The backend stays open. */
  readonly closeWith: (error: StoreError) => Effect.Effect<void>
}

export class TenantStores<E, R, D> {
  readonly directory: Directory<D>
  private readonly options: Options<E, R>

  constructor(directory: Directory<D>, options: Options<E, R>) {
    this.directory = directory
    this.options = options
  }

  /**
   * Opens the store of a tenant that is in the directory, and checks its marker: the cell that names its owner
   * (`marker.ts`).
   */
  open(tenant: Identity, scope: Scope.Scope, given?: StoreOptions): Effect.Effect<Opened, E | StoreError, R> {
    return Effect.tap(this.openUnchecked(tenant.name, false, scope, given), ({ store }) =>
      Effect.andThen(noteDirectory(store, this.directory.store), marker.guard(store, tenant))
    )
  }

  /** A tenant's store for a script. It writes no reports. */
  layer(name: string): Layer.Layer<Store, E | StoreError, R | D> {
    return Layer.effect(
      Store,
      Effect.flatMap(Effect.all([this.directory.find(name), Effect.scope]), ([tenant, scope]) =>
        Effect.map(this.open(tenant, scope, withoutReports), ({ store }) => store)
      )
    )
  }

  create(name: string): Effect.Effect<void, E | StoreError, R | D> {
    return Effect.gen({ self: this }, function* () {
      const { state, tenant } = yield* this.reserve(name)
      if (state === "ready") return
      yield* this.finish(
        name,
        this.use(name, true, (store) => marker.markEmpty(store, tenant, this.directory.id))
      )
    })
  }

  adopt(name: string): Effect.Effect<void, E | StoreError, R | D> {
    return Effect.gen({ self: this }, function* () {
      const { tenant } = yield* this.reserve(name)
      yield* this.finish(
        name,
        this.use(name, false, (store) => marker.takeOver(store, tenant, this.directory.id))
      )
    })
  }

  /** Removes a tenant. Fails before any change if the store is not the tenant's. */
  remove(name: string): Effect.Effect<void, E | StoreError, R | D> {
    return Effect.gen({ self: this }, function* () {
      yield* onlyOutside("Removing a tenant")
      const entry = yield* this.directory.entryOf(name)
      if (entry === undefined || entry.state === "refused") return yield* noSuchTenant(name)
      if (entry.state === "removed") return
      const tenant = { name, token: entry.token }
      yield* this.use(name, entry.state === "creating", (store) =>
        Effect.gen({ self: this }, function* () {
          // A `create` may still be running, so its store must be marked and erased, too. The store may also be empty
          // because it was lost in the middle of an earlier removal.
          if (entry.state !== "ready")
            yield* Effect.catchIf(marker.markEmpty(store, tenant, this.directory.id), isNoSuchTenant, () => Effect.void)
          const { erase } = yield* marker.prepareErase(store, tenant)
          yield* this.directory.advance(name, "removing")
          yield* Effect.mapError(erase, unfinishedRemoval(name))
        })
      )
      yield* this.directory.wakeUps.jobs.remove(name)
      yield* this.directory.advance(name, "removed")
    })
  }

  /**
   * Finishes the removals whose callers have stopped. A restore of the directory may have left a job whose tenant is
   * not being removed.
   */
  get finishRemovals(): Effect.Effect<never, StoreError, R | D> {
    const finish = (name: string) =>
      Effect.flatMap(this.directory.entryOf(name), (entry) => (isRemoved(entry) ? this.remove(name) : Effect.void))
    const options: SharingOptions = { grace: 0, prefetch: 0, stopsQuietly: true }
    return this.directory.removals.worker(finish, options)
  }

  private reserve(name: string) {
    return Effect.gen({ self: this }, function* () {
      yield* onlyOutside("Creating a tenant")
      const entry = yield* this.directory.reserve(name)
      if (isRemoved(entry)) return yield* noSuchTenant(name, entry)
      if (entry.state === "refused") yield* this.directory.advance(name, "creating")
      return { state: entry.state, tenant: { name, token: entry.token } }
    })
  }

  /** Makes a tenant ready once `mark` has marked its store. */
  private finish(name: string, mark: Effect.Effect<void, E | StoreError, R>) {
    const giveUpIfFinal = (error: E | StoreError) =>
      StoreError.is(error) && !error.isOutage ? Effect.ignore(this.directory.giveUp(name)) : Effect.void
    return Effect.andThen(Effect.tapError(mark, giveUpIfFinal), this.directory.advance(name, "ready"))
  }

  /** Opens a tenant's store while `run` runs, without checking its marker. */
  use<A, E2, R2>(name: string, mayCreate: boolean, run: (store: StoreShape) => Effect.Effect<A, E2, R2>) {
    return Effect.scopedWith((scope) =>
      Effect.flatMap(this.openUnchecked(name, mayCreate, scope, withoutReports), ({ store }) => run(store))
    )
  }

  private openUnchecked(name: string, mayCreate: boolean, scope: Scope.Scope, given?: StoreOptions) {
    const backend = Layer.suspend(() => this.options.backend(name))
    return Effect.gen({ self: this }, function* () {
      const built = yield* Layer.buildWithScope(Layer.provide(backend, Layer.succeed(MayCreate, mayCreate)), scope)
      const layer = Store.layer(Layer.succeedContext(built), { ...this.options.store, ...given })
      const storeScope = yield* Scope.fork(scope)
      const store = Context.get(yield* Layer.buildWithScope(layer, storeScope), Store)
      noteTenant(store, this.directory.id, name)
      const closeWith = (error: StoreError) =>
        Effect.suspend(() => {
          store.engine.refuseWith(error)
          return Scope.close(storeScope, Exit.void)
        })
      return { store, closeWith } satisfies Opened
    }).pipe(withTenantLimits)
  }
}

const withoutReports: StoreOptions = { reportInterval: 0 }

/** Rewords an error from the middle of a removal. The original says that nothing was changed. */
const unfinishedRemoval = (name: string) => (cause: StoreError) =>
  unavailable(
    `The tenant ${JSON.stringify(name)} is closed, but some of its data may remain. Call \`remove\` again when this is fixed, or leave that to a process with the \`layer\` of its class: ${cause.message}`,
    { cause }
  )
