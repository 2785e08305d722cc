/**
 * The public test kit of `@weft/domain`, for your own stores and programs. This entry needs vitest, because
 * `BackendSuite` does. `FaultyBackend`, `Sim`, `SimCluster` and `Workloads` also have entries that don't need it, such
 * as `@weft/domain/testing/Sim`.
 */
export * as BackendSuite from "./BackendSuite.ts"
export * as FaultyBackend from "./FaultyBackend.ts"
export * as History from "./History.ts"
export * as Prng from "./Prng.ts"
export * as Serializability from "./Serializability.ts"
export * as SimCluster from "./SimCluster.ts"
export * as Sim from "./Sim.ts"
export * as Workloads from "./Workloads.ts"
