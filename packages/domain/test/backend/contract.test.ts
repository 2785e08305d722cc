/** Runs the conformance suite of stores on the reference store (`ModelBackend`), to check that the two agree. */
import * as Version from "../../src/core/commits/Version.ts"
import { smallLimits, suite } from "../../testing/BackendSuite.ts"
import * as ModelBackend from "../support/backend/ModelBackend.ts"

// The reference store never evicts a client's outcomes, so only other stores test that law.
const { clients: _, ...limits } = smallLimits

suite("the oracle", { layer: () => ModelBackend.layer(limits, Version.make(1, 0)), methods: ["effect"] })
