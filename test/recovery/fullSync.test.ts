/** Only macOS acts on `PRAGMA fullfsync`, so the tests of power cuts on Linux would not notice if it were missing. */
import { expect, it } from "vitest"
import { connect } from "../../packages/backends/src/internal/file/sqlite.ts"
import { nodePorts } from "../../packages/raft/src/storage/sqlitePorts.ts"

it("the file store and Raft's log ask macOS to flush the disk's cache", () => {
  for (const database of [connect(":memory:", {}), nodePorts.openDatabase(":memory:")]) {
    expect(database.prepare("PRAGMA fullfsync").get()).toEqual({ fullfsync: 1 })
    database.close()
  }
})
