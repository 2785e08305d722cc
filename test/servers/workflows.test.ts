import { Effect, Layer } from "effect"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { workflowLaws } from "./workflowLaws.ts"

workflowLaws(Effect.sync(() => Layer.succeed(Backend, MemoryBackend.make())))
