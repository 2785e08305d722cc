/** Runs the contract's suite on the reference store, so that the laws and the reference agree. */
import * as Version from "../../src/core/commits/Version.ts"
import { smallLimits, suite } from "../../testing/BackendSuite.ts"
import * as ModelBackend from "../support/backend/ModelBackend.ts"

// The oracle never forgets a client: that law is left to stores that do.
const { clients: _, ...limits } = smallLimits

suite("the oracle", { layer: () => ModelBackend.layer(limits, Version.make(1, 0)), methods: ["effect"] })
