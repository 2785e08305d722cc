/**
 * Tests tree locks with random requests from several processes, some of which are paused or killed. A tree lock covers
 * a path and everything below it.
 *
 * Each process runs `client` until it is told to stop. Every commit under a lock adds an entry to a log in the store,
 * in the same transaction. At the end, `validate` checks from this log that no two conflicting locks were held at the same
 * time. It needs no clock, because the log has the order of the commits.
 */
export { client, type ClientOptions, emptyTally, type Tally, tree } from "./lockChaos/client.ts"
export { validate, type Verdict } from "./lockChaos/validate.ts"
export { entries, type Entry } from "./lockChaos/log.ts"
export { countRemaining, CleanupObserver, maxPolls } from "./lockChaos/cleanupObserver.ts"
