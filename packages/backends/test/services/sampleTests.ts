import { beforeEach } from "vitest"
import { murmur3 } from "@weft/domain/core/keys/murmur3"
import { isFullScale } from "@weft/domain/testing/scale"

/**
 * Runs about one in `oneIn` tests of the enclosing suite or file, and skips the others. Use it for a suite that runs in
 * full on other stores. A test's name decides, so each run has the same sample. `WEFT_SCALE=full` runs all.
 */
export const sampleTests = (oneIn: number): void => {
  if (isFullScale) return
  beforeEach(({ skip, task }) => skip(murmur3(task.name) % oneIn !== 0, "only with WEFT_SCALE=full"))
}
