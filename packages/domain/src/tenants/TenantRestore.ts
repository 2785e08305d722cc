/**
 * Reconciles the tenants of a backup with their directory, for `application/restore.ts`. Tenants that were created
 * since the backup are preserved, and removed ones are not revived.
 */
import * as Effect from "effect/Effect"
import { isNoSuchTenant } from "../backend/errors.ts"
import type { StoreError } from "../backend/StoreError.ts"
import type { StoreShape } from "../stm/engine/StoreKey.ts"
import { isRestoreNotComplete } from "../stm/store/restoreMarker.ts"
import { type Directory, type Entry, isRemoved } from "./Directory.ts"
import { refuseIfOthers } from "./marker.ts"
import type { TenantStores } from "./TenantStores.ts"

type Entries = Iterable<readonly [string, Entry]>

/** How many commits in the directory are in flight at the same time. */
const inParallel = { concurrency: 8, discard: true }

export class TenantRestore<D> {
  readonly directory: Directory<D>
  /** The tenants that have a file in the backup, but were removed since. */
  readonly removed = new Set<string>()
  /** Whether the directory had no readable entries, and so no record of removals. */
  wasEmpty = false
  private readonly stores: TenantStores<StoreError, never, D>
  /** The entries of the backup. The tenants that were ready have a file. */
  private readonly saved: ReadonlyMap<string, Entry>
  private entries = new Map<string, Entry>()

  private constructor(stores: TenantStores<StoreError, never, D>, saved: Entries) {
    this.stores = stores
    this.directory = stores.directory
    this.saved = new Map(saved)
  }

  static make<D>(stores: TenantStores<StoreError, never, D>, saved: Entries) {
    const self = new TenantRestore(stores, saved)
    return Effect.map(self.readDirectory, () => {
      self.wasEmpty = self.entries.size === 0
      for (const [tenant, { state }] of self.saved)
        if (state === "ready" && isRemoved(self.entries.get(tenant))) self.removed.add(tenant)
      return self
    })
  }

  /**
   * Remembers the present entries. Run it again just before the directory closes, because the application continues to
   * create and remove tenants.
   *
   * After a restore that was killed, the directory is unreadable. It then counts as empty. Removed tenants still stay
   * removed, because their own stores refuse the restore.
   */
  get readDirectory(): Effect.Effect<void, StoreError, D> {
    return this.directory.all.pipe(
      Effect.catchIf(isRestoreNotComplete, () => Effect.succeed([])),
      Effect.map((all) => void (this.entries = new Map(all)))
    )
  }

  /** Opens a tenant's store while `use` runs. Does nothing for a removed tenant. Refuses the store of another owner. */
  withStore<E, R>(
    name: string,
    use: (store: StoreShape) => Effect.Effect<void, E, R>
  ): Effect.Effect<void, E | StoreError, R> {
    if (this.removed.has(name)) return Effect.void
    const tenant = { name, token: this.saved.get(name)!.token }
    return this.stores
      .use(name, true, (store) => Effect.andThen(refuseIfOthers(store, tenant), use(store)))
      .pipe(Effect.catchIf(isNoSuchTenant, () => Effect.sync(() => void this.removed.add(name))))
  }

  /** Writes the entries into the restored directory. For an unfinished removal, `advance` adds the job that finishes it. */
  get list(): Effect.Effect<void, StoreError, D> {
    const { directory, entries } = this
    for (const [tenant, entry] of this.saved) {
      if (isRemoved(entries.get(tenant)) || (entry.state !== "ready" && entries.has(tenant))) continue
      entries.set(tenant, this.removed.has(tenant) ? { ...entry, state: "removing" } : entry)
    }
    const write = ([tenant, entry]: readonly [string, Entry]) =>
      Effect.andThen(
        directory.entries.set(tenant, entry),
        entry.state === "ready" ? Effect.void : directory.advance(tenant, entry.state)
      )
    return Effect.forEach(entries, write, inParallel)
  }

  /** Wakes each tenant once, because the wake-ups were backed up at another moment than the tenants' jobs. */
  get wake(): Effect.Effect<void, StoreError, D> {
    const ready = [...this.entries].filter(([, { state }]) => state === "ready")
    return Effect.forEach(ready, ([tenant]) => this.directory.wakeUps.wakeBy(tenant), inParallel)
  }
}
