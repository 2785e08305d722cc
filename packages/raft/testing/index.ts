/**
 * Exports the test tools of `@weft/raft`: a checker for linearizable histories.
 * To test your own log storage, import `@weft/raft/testing/LogStorageSuite`.
 */
export * as Linearizability from "./Linearizability.ts"
