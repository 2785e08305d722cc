/** Runs the shared tests of the transaction engine on Raft. */
import { onRaft } from "../../packages/backends/test/services/onRaft.ts"
import { suite } from "./suite.ts"

onRaft("the engine", ({ address, open }) => suite("on Raft", address, open))
