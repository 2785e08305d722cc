/** When a disk counts as nearly full. `test/onCall/refusedWrites.chaos.test.ts` fills a real one. */
import { assert, it } from "vitest"
import { diskProblem } from "../../src/internal/shared/disk.ts"

it("reports a disk with little free space, unless the disk is small anyway", () => {
  const megabytes = (free: number, total: number) => diskProblem("shop.weft", free * 2 ** 20, total * 2 ** 20)
  assert.include(megabytes(100, 50_000), "shop.weft has only 100 MB free")
  assert.deepStrictEqual([megabytes(2_000, 500_000), megabytes(100, 500)], [undefined, undefined])
})
