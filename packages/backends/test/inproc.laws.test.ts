/**
 * Runs the conformance suite on the store in memory: with the default limits, and with small ones that make it evict
 * old commits and outcomes.
 */
import * as Layer from "effect/Layer"
import { Backend } from "@weft/domain/Backend"
import { Machine, type Options } from "@weft/domain/core/machine/Machine"
import { make as version } from "@weft/domain/core/commits/Version"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { smallLimits, suite } from "@weft/domain/testing/BackendSuite"
import * as InprocBackend from "../src/InprocBackend.ts"

/** Keeps the data when the Layer is closed, so that it can be opened again in a new epoch. */
const makeLocation = (options: Options) => {
  const machine = new Machine(options)
  const layer = Layer.sync(Backend, () => MemoryBackend.of(machine))
  const newEpoch = Layer.sync(Backend, () => {
    machine.raiseEpoch()
    return MemoryBackend.of(machine)
  })
  return { layer, newEpoch }
}

suite("inproc", { layer: () => InprocBackend.layer() })
suite("inproc with small limits, in a later epoch", {
  layer: () => makeLocation({ limits: smallLimits, version: version(2, 0) })
})
