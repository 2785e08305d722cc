import { Layer } from "effect"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { lostAttemptsLaw } from "../support/lostAttemptsLaw.ts"

lostAttemptsLaw(() => Layer.succeed(Backend, MemoryBackend.make()))
