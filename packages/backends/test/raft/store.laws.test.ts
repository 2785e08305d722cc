/** Runs the shared test suites of `packages/domain` on Raft clusters in this process. */
import { onRaft } from "../services/onRaft.ts"
import { storeSuites } from "../services/storeSuites.ts"

onRaft("on Raft", ({ address, open }) => storeSuites(address, open))
