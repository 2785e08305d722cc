/** The law suites on a file store. Its files are in memory where possible: no law is about the disk. */
import * as fs from "node:fs"
import * as path from "node:path"
import { afterAll } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { BackendSuite } from "@weft/domain/testing"
import * as CollectionSuite from "@weft/domain/test/CollectionSuite"
import * as HistorySuite from "@weft/domain/test/HistorySuite"
import { lostAttemptsLaw } from "@weft/domain/test/lostAttemptsLaw"
import * as SchemaHistories from "@weft/domain/test/SchemaHistories"
import * as FileBackend from "../../src/FileBackend.ts"
import { raiseEpoch } from "../raiseEpoch.ts"
import { temporaryDirectory } from "../services/kit.ts"

type Settings = Omit<FileBackend.Options, "path">

const newStores = (settings: Settings): (() => FileBackend.Options) => {
  const directory = temporaryDirectory("laws")
  afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))
  let files = 0
  return () => ({ path: path.join(directory, `${++files}.weft`), ...settings })
}

export const contractSuite = (name: string, settings: Settings): void => {
  const newStore = newStores(settings)
  BackendSuite.suite(`file, ${name}`, {
    methods: ["effect"],
    layer: () => {
      const options = newStore()
      return {
        layer: FileBackend.layer(options),
        reopen: Layer.fresh(FileBackend.layer(options)),
        newEpoch: Layer.unwrap(
          Effect.as(
            Effect.scoped(Effect.flatMap(FileBackend.make(options), raiseEpoch)),
            Layer.fresh(FileBackend.layer(options))
          )
        )
      }
    }
  })
}

export const collectionSuite = (journal: "wal" | "rollback"): void => {
  const newStore = newStores({ journal })
  HistorySuite.suite(`a changed history, ${journal}`, { layer: () => FileBackend.layer(newStore()) })
  CollectionSuite.suite(`file, ${journal}`, { layer: () => FileBackend.layer(newStore()), steps: 120 })
  lostAttemptsLaw(() => FileBackend.layer(newStore()))
}

export const schemaHistories = (): void => {
  const newStore = newStores({})
  SchemaHistories.suite("on a file", { layer: () => FileBackend.layer(newStore()), histories: 30 })
}
