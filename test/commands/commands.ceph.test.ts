/** Commands of `weft` for stores on Ceph. */
import { it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { expect } from "vitest"
import * as Backends from "@weft/backends/Backends"
import { Backend } from "@weft/domain/Backend"
import * as Version from "@weft/domain/core/commits/Version"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"

onCeph("weft member raise-epoch", ({ address }) =>
  it("raises the epoch, which tells clients that the pool was replaced by an older copy", async () => {
    const store = address()
    const read = Effect.flatMap(Backend, (backend) => backend.read({ keys: [], ranges: [] }))
    expect((await runWeft({ WEFT_STORE: store })("list")).errors).toContain("does not exist")
    await Effect.runPromise(Effect.provide(read, Backends.layer(store)))
    expect(await runWeft({ WEFT_STORE: store })("member", "raise-epoch")).toMatchObject({
      exitCode: 0,
      errors: expect.stringContaining("The store has no collections")
    })
    const { version } = await Effect.runPromise(Effect.provide(read, Backends.layer(store)))
    expect(Version.epochOf(version)).toBe(1)
  })
)
