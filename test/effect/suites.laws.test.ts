/** Runs the suites for Effect's interfaces on stores in memory and in a file. */
import * as KeyValueStoreSuite from "@weft/domain/test/effect/KeyValueStoreSuite"
import * as MessageStorageSuite from "@weft/domain/test/effect/MessageStorageSuite"
import * as PersistedQueueStoreSuite from "@weft/domain/test/effect/PersistedQueueStoreSuite"
import * as PersistenceSuite from "@weft/domain/test/effect/PersistenceSuite"
import * as RateLimiterStoreSuite from "@weft/domain/test/effect/RateLimiterStoreSuite"
import * as RunnerStorageSuite from "@weft/domain/test/effect/RunnerStorageSuite"
import * as WeftCluster from "@weft/domain/effect/WeftCluster"
import * as WeftKeyValueStore from "@weft/domain/effect/WeftKeyValueStore"
import * as WeftPersistedQueue from "@weft/domain/effect/WeftPersistedQueue"
import * as WeftPersistence from "@weft/domain/effect/WeftPersistence"
import * as WeftRateLimiter from "@weft/domain/effect/WeftRateLimiter"
import { inBoth, stores } from "./stores.ts"

for (const [name, store] of Object.entries(stores)) {
  KeyValueStoreSuite.suite(name, { processes: inBoth(store, () => WeftKeyValueStore.layer()) })
  PersistenceSuite.suite(name, { processes: inBoth(store, () => WeftPersistence.layerBacking()) })
  RateLimiterStoreSuite.suite(name, { processes: inBoth(store, () => WeftRateLimiter.layerStore()) })
  PersistedQueueStoreSuite.suite(name, { processes: inBoth(store, () => WeftPersistedQueue.layerStore()) })
  RunnerStorageSuite.suite(name, { processes: inBoth(store, () => WeftCluster.layer()) })
  MessageStorageSuite.suite(name, { processes: inBoth(store, () => WeftCluster.layer()) })
}
